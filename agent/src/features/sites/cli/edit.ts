/** Applies the options of `site set` to a spec. What they do not name stays. Pure; `parseSpec` checks the result. */

import { usageError } from '../../../cli/command-error.ts'
import { meantBy } from '../../../lib/nearest.ts'
import { ALL_GATEWAYS } from '../../../model/rules/groups.ts'
import {
  OFF_BY_DEFAULT,
  PLACE_OPTIONS,
  SITE_OPTIONS,
  valueAt,
} from '../../../model/sites/command-words.ts'
import { pathKey, schemeOf } from '../../../model/sites/parts.ts'
import { PATH, type SiteSpec } from '../../../model/sites/site.ts'
import type { Step } from './options.ts'

type Fields = Record<string, unknown>
type Path = Fields & { path: string; exact?: boolean }
type Limit = Fields & { path?: string }
type Draft = Fields & { paths?: Path[]; limits?: Limit[] }

const FIELDS: Readonly<Record<string, string>> = { ...PLACE_OPTIONS, ...SITE_OPTIONS }
/** What `--unset` takes besides the options. */
const GROUPS: Readonly<Record<string, string>> = {
  aliases: 'aliases',
  access: 'access',
  public: 'access',
  acme: 'acme',
}
const SYNONYMS = new Map(
  Object.entries({
    for: 'until',
    htpasswd: 'user',
    users: 'user',
    headers: 'header',
    limits: 'limit',
  }),
)
const LISTS = [
  'to',
  'backup',
  'allow',
  'deny',
  'auth-header',
  'credential-header',
  'maintenance-except',
]
const SWITCHES = [...OFF_BY_DEFAULT, 'verify', 'compress', 'cache-shared', 'serve-scripts']
const SERVER_FIELDS = ['to', 'backup', 'check', 'balance', 'slowStart']
const TRANSPORT_FIELDS = ['protocol', 'serverTls', 'strip']
/** Each target with the fields that have no use without it. */
const TARGETS: Readonly<Record<string, readonly string[]>> = {
  to: [...SERVER_FIELDS, ...TRANSPORT_FIELDS],
  pool: ['pool', ...TRANSPORT_FIELDS],
  redirect: ['redirect', 'status', 'keepPath'],
  directory: ['directory', 'fallback', 'strip'],
}

/** @param steps with the contents of files and the hashes of passwords: see inputs.ts @throws CommandError */
export function editSpec(
  before: SiteSpec,
  aliases: readonly string[],
  steps: readonly Step[],
): object {
  const edit = new Edit(structuredClone(before) as Draft)
  for (const [name, value] of steps) edit.apply(name, value)
  return { ...edit.finish(), ...(aliases.length > 0 && { aliases }) }
}

class Edit {
  readonly #site: Draft
  /** the path that the options concern; null: the site */
  #scope: Path | null = null
  /** how often each option was given, by path */
  readonly #given = new Map<string, number>()
  /** places whose target was unset */
  readonly #emptied = new Set<Fields>()

  constructor(site: Draft) {
    this.#site = site
  }

  apply(name: string, value: string): void {
    const special: Readonly<Record<string, () => void>> = {
      path: () => this.#enter(value, false),
      'exact-path': () => this.#enter(value, true),
      'remove-path': () => this.#removePath(value),
      unset: () => this.#unset(value),
      public: () => put(this.#place(), 'access', this.#scope ? {} : undefined),
      on: () => put(this.#site, 'off', undefined),
      limit: () => this.#setLimit(value),
      burst: () => put(this.#lastLimit(name), name, numberOf(value)),
      by: () => put(this.#lastLimit(name), name, value),
      header: () => this.#setHeader(name, value),
      'request-header': () => this.#setHeader(name, value),
      user: () => this.#setUser('users', value),
      password: () => this.#setUser('passwords', value),
    }
    if (special[name]) special[name]()
    else this.#set(name, value)
  }

  finish(): Draft {
    const site = this.#site
    for (const place of this.#emptied) {
      if (Object.keys(TARGETS).some(target => target in place)) continue
      for (const field of TRANSPORT_FIELDS) put(place, field, undefined)
    }
    // `--path /login --limit 5/m` needs no path of its own.
    const paths = site.paths?.filter(path =>
      Object.keys(path).some(key => key !== 'path' && key !== 'exact'),
    )
    put(site, 'paths', paths?.length ? paths : undefined)
    put(site, 'limits', site.limits?.length ? site.limits : undefined)
    const { on = false, ...rest } = (valueAt(site, 'maintenance') ?? {}) as Fields & {
      on?: boolean
    }
    put(site, 'maintenance', on || Object.keys(rest).length > 0 ? { on, ...rest } : undefined)
    return site
  }

  #place(): Fields {
    return this.#scope ?? this.#site
  }

  #holderOf(name: string): Fields {
    return name in SITE_OPTIONS || name === 'aliases' || name === 'acme'
      ? this.#site
      : this.#place()
  }

  #keyOf(name: string): string {
    return name in SITE_OPTIONS ? name : `${pathKey(this.#scope ?? {})} ${name}`
  }

  #timesOf(name: string): number {
    return this.#given.get(this.#keyOf(name)) ?? 0
  }

  /** @returns how often it was given before */
  #note(name: string): number {
    const times = this.#timesOf(name)
    this.#given.set(this.#keyOf(name), times + 1)
    return times
  }

  #enter(text: string, exact: boolean): void {
    const path = { path: pathOf(text), ...(exact && { exact }) }
    if (!exact) path.path = pathKey(path)
    const paths = this.#site.paths ?? []
    this.#scope =
      pathKey(path) === '/' ? null : (paths.find(each => pathKey(each) === pathKey(path)) ?? path)
    if (this.#scope === path) this.#site.paths = [...paths, path]
  }

  #removePath(text: string): void {
    const { paths = [] } = this.#site
    const path = pathOf(text.replace(/^=/, ''))
    const keys = [...(text.startsWith('=') ? [] : [pathKey({ path })]), `=${path}`]
    const key = keys.find(each => paths.some(other => pathKey(other) === each))
    // As with `--unset`, a second run changes nothing.
    this.#site.paths = paths.filter(each => pathKey(each) !== key)
  }

  #set(name: string, text: string): void {
    const holder = this.#holderOf(name)
    const field = FIELDS[name] ?? name
    if (name === 'strip' && this.#scope === null)
      throw usageError('--strip needs a --path before it')
    const isFirst = this.#note(name) === 0
    if (name in TARGETS) this.#retarget(name)
    if (name === 'to') this.#follow(text)
    if (name === 'tls' && !['auto', 'acme', 'on'].includes(text)) put(holder, 'acme', undefined)
    if (name === 'protocol' && !text.endsWith('s')) put(holder, 'serverTls', undefined)
    const earlier = isFirst ? undefined : valueAt(holder, field)
    put(holder, field, LISTS.includes(name) ? listOf(name, text, earlier) : readValue(name, text))
  }

  /** Drops what has belonged to the former target. What this command names stays, so that the check names the mistake. */
  #retarget(target: string): void {
    const kept = TARGETS[target] ?? []
    const named = Object.entries(PLACE_OPTIONS).flatMap(([name, field]) =>
      this.#timesOf(name) > 0 ? field.split('.', 1) : [],
    )
    for (const field of Object.values(TARGETS).flat()) {
      if (!kept.includes(field) && !named.includes(field)) put(this.#place(), field, undefined)
    }
  }

  /** A URL chooses the protocol. */
  #follow(server: string): void {
    const scheme = schemeOf(server)
    if (scheme === undefined || this.#timesOf('protocol') > 0) return
    put(this.#place(), 'protocol', undefined)
    if (!scheme.endsWith('s')) put(this.#place(), 'serverTls', undefined)
  }

  #unset(text: string): void {
    const [, given = '', key] = /^(?:--)?([^:]*)(?::(.*))?$/s.exec(text) ?? []
    const name = SYNONYMS.get(given) ?? given
    if (name === 'limit') this.#setLimit('off')
    else if (name === 'burst' || name === 'by') put(this.#lastLimit(name), name, undefined)
    else this.#unsetField(name, key)
  }

  #unsetField(name: string, key: string | undefined): void {
    const field = FIELDS[name] ?? GROUPS[name]
    if (typeof field !== 'string') {
      const meant = meantBy(name, [...Object.keys({ ...FIELDS, ...GROUPS }), 'limit'])
      throw usageError(
        `--unset: ${name} is no option of a site${meant ? `; did you mean ${meant}?` : ''}`,
      )
    }
    const holder = this.#holderOf(name)
    if (holder[name] !== undefined && name in TARGETS) {
      const own = TARGETS[name]?.filter(each => !TRANSPORT_FIELDS.includes(each)) ?? []
      for (const each of own) put(holder, each, undefined)
      this.#emptied.add(holder)
    }
    const rest = key === undefined ? undefined : entriesWithout(holder, name, key)
    put(holder, name === 'auth-url' ? 'access.service' : field, rest)
  }

  #setHeader(name: string, line: string): void {
    const [, key, value] = /^([^:=]+?)\s*[:=]\s*(.*?)\s*$/s.exec(line) ?? []
    if (key === undefined)
      throw usageError(`--${name} ${line}: write it as "NAME: VALUE", in quotes`)
    const holder = this.#place()
    const field = FIELDS[name] ?? name
    // A header that is set again keeps its place.
    const isKnown = Object.hasOwn(valueAt(holder, field) ?? {}, key)
    put(holder, field, {
      ...(isKnown ? (valueAt(holder, field) as object) : entriesWithout(holder, name, key)),
      [key]: value,
    })
  }

  #setUser(list: 'users' | 'passwords', line: string): void {
    const [user = '', ...secret] = line.split(':')
    const known = valueAt(this.#place(), `access.${list}`) as object | undefined
    put(this.#place(), `access.${list}`, { ...known, [user]: secret.join(':') })
  }

  #limits(): Limit[] {
    const key = pathKey(this.#scope ?? { path: '/' })
    if (key.startsWith('='))
      throw usageError('a limit covers a path and all below it: use --path, not --exact-path')
    return (this.#site.limits ?? []).filter(({ path = '/' }) => pathKey({ path }) === key)
  }

  /** The first `--limit` changes the first limit of its path, and so on. */
  #setLimit(text: string): void {
    const own = this.#limits()
    const all = this.#site.limits ?? []
    if (text === 'off' || text === 'none') {
      this.#site.limits = all.filter(limit => !own.includes(limit))
      return
    }
    const rate = text
      .toLowerCase()
      .replace(/^(\d+)r?\/(?:([smhd])(?:ec|econd|in|inute|our|ay)?)$/, '$1/$2')
    const known = own[this.#note('limit')]
    if (known) put(known, 'rate', rate)
    else this.#site.limits = [...all, { rate, ...(this.#scope && { path: this.#scope.path }) }]
  }

  #lastLimit(option: string): Limit {
    const limit = this.#limits()[Math.max(0, this.#timesOf('limit') - 1)]
    if (limit === undefined) throw usageError(`--${option} needs a --limit before it`)
    return limit
  }
}

function pathOf(text: string): string {
  const { data, error } = PATH.safeParse(text)
  if (data === undefined) throw usageError(`the path ${text} ${error?.issues[0]?.message}`)
  return data
}

function numberOf(text: string): number | string {
  return /^\d{1,15}$/.test(text) ? Number(text) : text
}

function listOf(name: string, text: string, earlier: unknown = []): unknown[] {
  const words = name === 'maintenance-except' ? [text] : text.split(/[\s,]+/).filter(Boolean)
  return [earlier, name === 'to' && text === 'none' ? [] : words].flat()
}

function readSwitch(name: string, word: string): boolean | undefined {
  if (word !== 'on' && word !== 'off') throw usageError(`--${name} takes on or off, not ${word}`)
  return word === 'off' && OFF_BY_DEFAULT.includes(name) ? undefined : word === 'on'
}

/** Reads what people type, such as `20MB` and `90`. Undefined: the default. */
function readValue(name: string, text: string): unknown {
  const word = text.toLowerCase()
  if (SWITCHES.includes(name)) return readSwitch(name, word)
  switch (name) {
    case 'status':
      return numberOf(text)
    case 'tls':
      return word === 'auto' || word === 'on' ? undefined : word
    case 'group':
      return text === ALL_GATEWAYS ? undefined : text
    case 'check':
      return word !== 'off' && text
    case 'cache':
      return word === 'on' || (word !== 'off' && word.replace(/^\d+$/, '$&s'))
    case 'body-size':
      return word.replace(/^(\d+) ?([kmg])i?b$/, '$1$2')
    case 'slow-start':
    case 'server-timeout':
    case 'connect-timeout':
      return word.replace(/^\d+$/, '$&s')
    case 'redirect':
      return /^[\w-]+(?:\.[\w-]+)+(?:[/:]|$)/.test(text) ? `https://${text}` : text
    default:
      return text
  }
}

/** Undefined if none is left. */
function entriesWithout(holder: Fields, name: string, key: string): Fields | undefined {
  if (!['header', 'request-header', 'user'].includes(name))
    throw usageError(`--unset ${name}:${key}: only header, request-header and user take a name`)
  const isOther = ([own]: [string, unknown]): boolean =>
    name === 'user' ? own !== key : own.toLowerCase() !== key.toLowerCase()
  const rest = Object.entries(valueAt(holder, FIELDS[name] ?? name) ?? {}).filter(isOther)
  return rest.length > 0 ? Object.fromEntries(rest) : undefined
}

/** Undefined removes the field, and each object around it that this leaves empty. @param field with dots */
function put(object: Fields, field: string, value: unknown): void {
  const [name = '', ...rest] = field.split('.')
  if (rest.length === 0) {
    if (value === undefined) delete object[name]
    else object[name] = value
    return
  }
  if (value === undefined && valueAt(object, field) === undefined) return
  const inner = { ...(object[name] as Fields | undefined) }
  put(inner, rest.join('.'), value)
  put(object, name, Object.keys(inner).length > 0 ? inner : undefined)
}
