/**
 * Decides which traffic a caller may see, and what must be read from the traffic history (the
 * recorded request counts, in last-week/) to answer a query of the command `top`. A token with scopes
 * such as `site:shop.example` sees only those sites and pools, and the pools that its sites own.
 */

import { z } from 'zod'
import type { Rights } from '../../platform/http/permissions.ts'
import { Scopes, splitScope } from '../../types/scopes.ts'
import type { Breakdown, Range } from '../model/traffic/api-types.ts'
import { type Catalog, withCanaries } from './catalog.ts'
import type { Selection, Selector } from './last-week/types.ts'

/**
 * The site, pool or backend that a query asks about, such as `{ site: 'shop.example' }`. A backend
 * is given by its address, in the field `server`.
 */
export type Subject = Readonly<Partial<Record<Breakdown, string | undefined>>>

const subjectName = z.string().min(1, 'must not be empty').max(300).optional()

/** The schemas of the fields of a `Subject`. */
export const SUBJECT_FIELDS = {
  site: subjectName,
  pool: subjectName,
  server: subjectName,
  gateway: subjectName,
  group: subjectName,
}

/**
 * A query with `by` asks for an overview: a table with one row for each site, each pool, and so on.
 * A query without `by` asks for the details of its subject.
 */
export interface Query extends Subject {
  readonly range: Range
  readonly by?: Breakdown | undefined
  /** The scopes of a limited token, or null if the caller may see everything. */
  readonly scopes: readonly string[] | null
}

/**
 * Returns the caller's site and pool scopes, or null if the caller may see everything. A caller
 * without a token (`accessor` is null) may see everything too. The route has admitted such a caller
 * only if it is another agent, an operator, or has the role monitor.
 */
export function scopesOf({ role, accessor, unrestricted, scopes }: Rights): Query['scopes'] {
  if (unrestricted || role === 'monitor' || accessor === null) return null
  return scopes.list.filter(scope => ['site', 'pool'].includes(splitScope(scope)[0]))
}

/** The sites and pools that one caller may see. */
export class CallerView {
  readonly #scopes: Scopes | null
  /** A summary of the stored sites and pools. */
  readonly #catalog: Catalog

  constructor(scopes: Query['scopes'], catalog: Catalog) {
    this.#scopes = scopes && new Scopes(scopes)
    this.#catalog = catalog
  }

  hasSite(name: string): boolean {
    return this.#scopes?.covers('site', name) ?? true
  }

  hasPool(name: string): boolean {
    if (this.#scopes?.covers('pool', name) ?? true) return true
    // A site owns the pool whose backends are defined in its own settings.
    const owner = this.#catalog.pools.get(name)?.owner ?? null
    return owner !== null && this.hasSite(owner)
  }

  /** Returns the scope that the caller lacks for this subject, or null if it lacks none. */
  missingScopeFor({ site, pool }: Subject): string | null {
    if (site !== undefined && !this.hasSite(site)) return `site:${site}`
    return pool !== undefined && !this.hasPool(pool) ? `pool:${pool}` : null
  }

  /**
   * Translates a query into the series that must be read from the traffic history. A series is the
   * counts of one site, pool, backend or gateway.
   * @param loggedNames the server names in this gateway's traffic log. These include the operator's
   * own `server` blocks, which are not stored as sites.
   */
  selectionOf(query: Query, loggedNames: Iterable<string> = []): Selection {
    const sites = this.#sitesOf(query, loggedNames)
    const pools = this.#poolsOf(query)
    // A selector chooses series: `of` is their kind, and null in `names` chooses all of that kind.
    const selectors = {
      site: { of: 'site', names: sites },
      pool: { of: 'pool', names: pools },
      server: { of: 'server', names: pools, server: query.server },
    } as const
    const curve = this.#curveOf(query, selectors)

    // Each series in `rows` gets a row of totals. The series in `curve` are summed for a chart.
    if (query.by === 'gateway' || query.by === 'group')
      return { curve, rows: [], isOverview: true, notes: null }
    if (query.by) return { curve: null, rows: [selectors[query.by]], isOverview: true, notes: null }

    // The query has no `by`, so it asks for details. `notes` selects the sites whose rankings are listed: the busiest
    // paths and client addresses, and the rules that refused the most requests. Pools and backends have no rankings.
    const notes = curve.of === 'site' || curve.of === 'gateway' ? selectors.site : null
    return { curve, rows: Object.values(selectors), isOverview: false, notes }
  }

  /**
   * Selects the series whose sum gives the response's chart of requests over time. If the query
   * names several things, the narrowest one decides: a backend before a pool, and a pool before a
   * site.
   */
  #curveOf(
    { site, pool, server }: Subject,
    selectors: Record<'site' | 'pool' | 'server', Selector>,
  ): Selector {
    const names = pool === undefined ? selectors.pool.names : [pool]
    if (server !== undefined) return { of: 'server', names, server }
    if (pool !== undefined) return { of: 'pool', names }
    // A caller who may see everything and names no site gets the total of all traffic.
    if (site === undefined && this.#scopes === null) return { of: 'gateway', names: null }
    // A token without site scopes gets the sum of its pools. Any other caller gets the sum of the
    // chosen sites.
    return this.#scopes?.hasKind('site') === false ? selectors.pool : selectors.site
  }

  /** Returns the visible sites that belong to the subject. Null selects all sites. */
  #sitesOf(subject: Subject, loggedNames: Iterable<string>): string[] | null {
    const { site, pool, server } = subject
    const { sites, pools } = this.#catalog
    if (site !== undefined) return [site]
    const isAboutPools = pool !== undefined || server !== undefined
    if (!isAboutPools && this.#scopes === null) return null
    const names = isAboutPools
      ? this.#poolsOf(subject)?.flatMap(name => pools.get(name)?.sites ?? [])
      : [...sites.keys(), ...loggedNames, ...this.#namesInScopes('site')]
    return [...new Set(names)].filter(name => this.hasSite(name))
  }

  /** Returns the visible pools that belong to the subject. Null selects all pools. */
  #poolsOf({ site, pool, server }: Subject): string[] | null {
    const { sites, pools } = this.#catalog
    const visible = (names: Iterable<string>) =>
      [...new Set(names)].filter(name => this.hasPool(name))
    const poolsWithBackend = [...pools.keys()].filter(name =>
      pools.get(name)?.backends.some(({ address }) => address === server),
    )

    if (pool !== undefined) return visible(server ? [pool] : withCanaries([pool], pools))
    if (site !== undefined) return visible(withCanaries(sites.get(site)?.pools ?? [], pools))
    if (poolsWithBackend.length > 0) return visible(poolsWithBackend)
    return this.#scopes === null ? null : visible([...pools.keys(), ...this.#namesInScopes('pool')])
  }

  /**
   * Returns the names in the caller's scopes of one kind: `shop.example` for `site:shop.example`.
   */
  #namesInScopes(kind: string): string[] {
    const scopes = this.#scopes?.list.map(splitScope) ?? []
    return scopes.filter(([scopeKind]) => scopeKind === kind).map(([, name]) => name)
  }
}
