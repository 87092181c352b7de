/** Whether the `upstream` blocks of plain sites are those of the stored pools. The compiler and its agent both ask that. */
import { rememberLast } from '../../lib/pure/remember-last.ts'
import { type RowsOfKind, shortDigest } from '../changes/active/versions.ts'
import { type Route, routeOf } from '../model/pools/route.ts'

/** For each pool that a plain site names, the digest of its route. */
export type PlainPools = Readonly<Record<string, string>>

export function digestOfRoute(route: Route): string {
  return shortDigest(JSON.stringify(route))
}

/** Derives the route of a pool once for each version of the rows. */
export class PoolRoutes {
  readonly #rows: () => RowsOfKind
  #version = ''
  #known = new Map<string, { readonly route: Route | string; readonly digest: string }>()
  readonly #outdated = rememberLast((plainPools: PlainPools, _version: string) => {
    const rows = this.#current()
    return Object.keys(plainPools).filter(
      pool => this.#entry(pool, rows).digest !== plainPools[pool],
    )
  })

  /** @param rows gives those of the kind `pool` */
  constructor(rows: () => RowsOfKind) {
    this.#rows = rows
  }

  get version(): string {
    return this.#rows().version
  }

  of(pool: string): Route | string {
    return this.#entry(pool, this.#current()).route
  }

  /** The pools whose routes have changed since these digests were taken. */
  outdated(plainPools: PlainPools = {}): readonly string[] {
    return this.#outdated(plainPools, this.version)
  }

  #current(): RowsOfKind['rows'] {
    const { version, rows } = this.#rows()
    if (version !== this.#version) this.#known = new Map()
    this.#version = version
    return rows
  }

  #entry(pool: string, rows: RowsOfKind['rows']) {
    const known = this.#known.get(pool)
    if (known !== undefined) return known
    const route = routeOf(pool, rows)
    const entry = { route, digest: typeof route === 'string' ? '' : digestOfRoute(route) }
    this.#known.set(pool, entry)
    return entry
  }
}
