/** What the generators make and the model reads: rules, sites and requests, as structures instead of text. */
import type { RuleChange } from '../../../agent/src/sites/model/rules/api-types.ts'

export interface Pattern {
  /** empty: both */
  readonly scheme: '' | 'http' | 'https'
  /** empty: every host */
  readonly host: string
  readonly type: 'exact' | 'prefix' | '~' | '~*'
  /** a decoded path, or an expression */
  readonly text: string
  /** of an exact pattern, as clients send it; empty: any */
  readonly query: string
  /** a decoded path, and a query, that the pattern matches */
  readonly sample: readonly [path: string, query: string]
}

export interface Network {
  /** 4 or 16 */
  readonly bytes: readonly number[]
  readonly bits: number
}

interface Ordered {
  readonly pattern: Pattern
  readonly order: number
  readonly ignoreCase: boolean
}

export interface Server {
  /** the name of a backend, or `dead` */
  readonly name: string
  readonly weight: number
  readonly state: 'up' | 'drain' | 'down'
}

interface Fields {
  deny: { readonly network: Network }
  allow: { readonly network: Network }
  maintenance: { readonly id: string; readonly retryAfter: number; readonly except: string[] }
  redirect: Ordered & { readonly to: string; readonly status: number; readonly dropQuery: boolean }
  header: Ordered & { readonly headers: Readonly<Record<string, string>> }
  purge: { readonly pattern: Pattern } | { readonly id: string }
  limit: {
    readonly id: string
    readonly rate: string
    readonly burst: number
    readonly by: string
    readonly match: readonly string[]
    readonly headers: boolean
  }
  pool: { readonly id: string; readonly servers: readonly Server[] }
  canary: {
    readonly id: string
    readonly to: string
    readonly percent: number
    readonly sticky?: boolean
    readonly by?: string
    readonly header?: string
    readonly cookie?: string
  }
}

export type Kind = keyof Fields
export type RuleOf<K extends Kind> = Fields[K] & {
  readonly kind: K
  readonly mode: 'on' | 'count-only' | 'off'
}
export type Rule = { [K in Kind]: RuleOf<K> }[Kind]

export const STEPS = ['header', 'deny', 'maintenance', 'limit', 'redirect'] as const
export type Step = (typeof STEPS)[number]

export interface Block {
  /** `all` is rules.conf; else single kinds, in the order of their includes */
  readonly steps: 'all' | { readonly server: readonly Step[]; readonly location: readonly Step[] }
  /** `page` is a `return`; `fallback` is a pool with `$raft_pool_fallback` */
  readonly content: 'page' | 'proxy' | 'pool' | 'pool-choice' | 'fallback'
  /** levels with an `add_header` of the operator */
  readonly ownHeaders: readonly ('server' | 'location')[]
  /** the expression whose `$1` the location uses after the snippets */
  readonly capture: 'none' | 'server' | 'location'
  readonly mergeSlashes: boolean
}

export interface Site {
  readonly blocks: readonly Block[]
  /** `add_header` at http level */
  readonly ownHeader: boolean
  readonly openFileCache: boolean
}

export interface Visit {
  /** picks one of the site's blocks */
  readonly block: number
  readonly method: string
  /** as in the Host header */
  readonly host: string
  /** path and query as sent; a character stands for a byte */
  readonly target: string
  readonly address: readonly number[]
  /** for `$raft_pool` */
  readonly pool: string
  /** by names in lower case */
  readonly headers: Readonly<Record<string, string>>
}

export interface Case {
  readonly site: Site
  readonly rules: readonly Rule[]
  /** the same after the operator's edit, and after a change of some kinds */
  readonly laterSite: Site
  readonly laterRules: readonly Rule[]
  readonly visits: readonly Visit[]
}

export function addressText(bytes: readonly number[]): string {
  if (bytes.length === 4) return bytes.join('.')
  return Buffer.from(bytes)
    .toString('hex')
    .replace(/.{4}(?!$)/g, '$&:')
}

export function encodePath(path: string): string {
  return encodeURI(path).replace(/[?#]/g, encodeURIComponent)
}

function patternText({ scheme, host: name, type, text, query }: Pattern): string {
  const host = scheme === '' ? name : `${scheme}://${name || '*'}`
  if (type === '~' || type === '~*') return host + type + text
  const path = text.replace(/[%?#]/g, encodeURIComponent)
  return host + path + (type === 'prefix' ? '*' : query && `?${query}`)
}

export function idOf(rule: Rule): string {
  if ('network' in rule) return `${addressText(rule.network.bytes)}/${rule.network.bits}`
  return 'pattern' in rule ? patternText(rule.pattern) : rule.id
}

/** The rule as `POST /v1/rules` takes it. */
export function changeOf(rule: Rule, addressOf: (server: string) => string): RuleChange {
  const fields: Record<string, unknown> = { ...rule }
  for (const name of ['kind', 'mode', 'id', 'network', 'pattern']) delete fields[name]
  if (rule.mode !== 'on') fields[rule.mode === 'off' ? 'off' : 'dryRun'] = true
  if ('network' in rule && rule.network.bits === 0) fields.everyone = true
  if (rule.kind === 'pool') {
    fields.servers = rule.servers.map(({ name, ...rest }) => ({
      address: addressOf(name),
      ...rest,
    }))
  }
  return { kind: rule.kind, id: idOf(rule), rule: fields }
}
