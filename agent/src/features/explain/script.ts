/**
 * Runs the script that nginx runs, `build/njs/all.js`, on a request that only exists here. Its shared memory is the agent's
 * copy of the rows. What it would count is handed back, and what it would store is dropped.
 */
import * as crypto from 'node:crypto'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { compileFunction } from 'node:vm'
import { parseNetwork } from '../../model/network.ts'
import { PACKAGE_ROOT } from '../../os/package-files.ts'
import { acceptedHeaders, headerValue, type Visit } from './visit.ts'

type Variables = Record<string, string | undefined>
type Handler<Result = string> = (r: object) => Result

/** The parts of njs/src that this file uses. scripts/build-njs.ts bundles them. */
interface SiteScript {
  readonly steps: { readonly only: Readonly<Record<string, Handler | undefined>> }
  readonly variables: Readonly<
    Record<'allowed' | 'generation' | 'hostAndPort' | 'visitorPort', Handler>
  >
  readonly pools: { readonly poolChoose: Handler }
}

export interface Scene {
  readonly visit: Visit
  /** The value of `$remote_addr`. */
  readonly address: string
  /** The variables that nginx's configuration would have set. */
  readonly variables: Readonly<Variables>
  row(name: string): string | undefined
  /** Returns the debt of a rate limit's bucket, in milliseconds. */
  debtOf(key: string): number
}

export interface Effects {
  /** The return value of the script's function. */
  readonly result: string
  readonly variables: Variables
  readonly headers: Readonly<Record<string, string | string[]>>
  /** The rules for which the script counted a hit. */
  readonly hits: readonly { readonly kind: string; readonly id: string }[]
  readonly errors: readonly string[]
  /** The nginx variables that the script read, but that only a real request has. */
  readonly unknown: readonly string[]
  readonly attempt: { readonly pool: string; readonly server: string } | undefined
}

/** A release in which njs has no quirk that the script works around. */
const NJS = { version_number: 0x809 }

let load: ((...globals: unknown[]) => { readonly more: SiteScript }) | undefined

export function runScript(
  scene: Scene,
  choose: (script: SiteScript) => Handler | undefined,
): Effects {
  load ??= compileFunction(
    readFileSync(join(PACKAGE_ROOT, 'build/njs/all.js'), 'utf8')
      .replace(/^import .*\n/gm, '')
      .replace(/^export default /m, 'return '),
    ['ngx', 'njs', 'njsCrypto'],
  ) as NonNullable<typeof load>
  const hits: { kind: string; id: string }[] = []
  const count = (name: string) => {
    const space = name.indexOf(' ')
    hits.push({ kind: name.slice(0, space), id: name.slice(space + 1) })
  }
  // As in nginx, each request gets a fresh instance of the script.
  const script = load({ shared: zonesOf(scene, count) }, NJS, crypto).more
  const errors = [] as string[]
  const unknown = [] as string[]
  const { variables, rawVariables } = variablesOf(scene, name => unknown.push(name))
  const { visit, address } = scene
  const r = {
    variables,
    rawVariables,
    method: visit.method,
    remoteAddress: address,
    uri: visit.path?.toString() ?? '',
    rawHeadersIn: acceptedHeaders(visit),
    headersOut: {},
    error: (text: string) => errors.push(text),
    raftAttempt: undefined,
  }
  const computed = {
    raft_allowed: 'allowed',
    raft_authority: 'hostAndPort',
    raft_port: 'visitorPort',
  } as const
  for (const [name, handler] of Object.entries(computed).filter(([name]) => !(name in variables)))
    Object.defineProperty(variables, name, { get: () => script.variables[handler](r) })
  const result = choose(script)?.(r) ?? ''
  return { result, variables, headers: r.headersOut, hits, errors, unknown, attempt: r.raftAttempt }
}

function zonesOf({ row, debtOf }: Scene, count: (name: string) => void): object {
  const nothing = () => undefined
  const emptyAt = (key: string) => (debtOf(key) > 0 ? Date.now() + debtOf(key) : undefined)
  return {
    raft_rules: { get: row },
    raft_hits: { get: nothing, incr: count },
    raft_limit_usage: { incr: nothing },
    raft_limits: {
      get: emptyAt,
      add: () => true,
      set: nothing,
      incr: (key: string, cost: number) => (emptyAt(key) ?? Date.now()) + cost,
      freeSpace: () => Number.POSITIVE_INFINITY,
    },
  }
}

function variablesOf(scene: Scene, onUnknown: (name: string) => void) {
  const { visit, address } = scene
  const known: Variables = {
    host: visit.host,
    scheme: visit.scheme,
    request_method: visit.method,
    request_uri: visit.target,
    uri: visit.path?.toString(),
    args: visit.query,
    query_string: visit.query,
    is_args: visit.query && '?',
    remote_addr: address,
    https: visit.scheme === 'https' ? 'on' : '',
    remote_user: credentialsOf(visit)?.user,
    // All kinds are dynamic, so the script reads only rows.
    raft_behind: '* 0',
    raft_scheme: visit.scheme,
    ...scene.variables,
  }
  const read = (name: string): string | undefined => {
    if (name in known) return known[name]
    const [, source, field = ''] = /^(http|cookie|arg)_(.*)/.exec(name) ?? []
    if (source === 'http') return headerValue(visit, field)
    if (source === 'arg') return fieldOf(visit.query.split('&'), field)
    if (source === 'cookie') return fieldOf(headerValue(visit, 'cookie')?.split(/[;,] */), field)
    if (!/^(?:raft|rn)_/.test(name)) onUnknown(name)
    return undefined
  }
  const raw = (name: string): Buffer | undefined => {
    if (name === 'binary_remote_addr') return Buffer.from(parseNetwork(address).bytes)
    const text = read(name)
    return name === 'uri'
      ? (visit.path ?? undefined)
      : text === undefined
        ? text
        : Buffer.from(text)
  }
  return {
    variables: new Proxy(known, { get: (_, name) => read(String(name)) }),
    rawVariables: new Proxy({}, { get: (_, name) => raw(String(name)) }),
  }
}

/** Returns the first field with this name, ignoring case, as nginx does. */
function fieldOf(pairs: readonly string[] | undefined, name: string): string | undefined {
  const start = `${name.toLowerCase()}=`
  return pairs?.find(pair => pair.toLowerCase().startsWith(start))?.slice(start.length)
}

export function credentialsOf(visit: Visit): { user: string; password: string } | null {
  const encoded = /^basic +(\S+)$/i.exec(headerValue(visit, 'authorization') ?? '')?.[1] ?? ''
  const [, user, password = ''] =
    /^([^:]+):(.*)/s.exec(String(Buffer.from(encoded, 'base64'))) ?? []
  return user === undefined ? null : { user, password }
}
