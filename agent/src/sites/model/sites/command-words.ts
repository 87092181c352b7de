/** A site as the options of `site set`. Imports neither Node nor zod, so that the page can show the equal command. */
import { shellQuoted } from '../../../lib/pure/shell-word.ts'
import { isPublic } from './access.ts'
import { valueAt } from './options/option.ts'
import { FLAGS, isOffUnlessSet, targetsOf, topNameOf, type ValueField } from './options/table.ts'
import {
  barePath,
  hasMatcher,
  locationsOf,
  pathKey,
  type Selector,
  type SpecLocation,
} from './parts.ts'
import type { SiteSpec } from './site.ts'

const LOCATION_FLAGS = [...FLAGS].filter(([, { top }]) => top.scope !== 'site')
const SITE_FLAGS = [...FLAGS].filter(([, { top }]) => top.scope === 'site')
const ACCESS_FLAGS = [...FLAGS].flatMap(([name, field]) =>
  topNameOf(field) === 'access' ? name : [],
)

const SHOWN_CHARS_MAX = 80

/** One thing that a site sets. */
interface Setting {
  readonly words: readonly string[]
  /** for people; without secrets */
  readonly text: string
}

/** By `pathKey`, then by the name that `--unset` takes, such as `cache` or `header:X-Frame-Options`. */
type Settings = ReadonlyMap<string, ReadonlyMap<string, Setting>>

/**
 * The arguments of `raft-nginx` that make this site. A user with a password in place of a hash is only named, since the command
 * asks for the password.
 * @param before the site as it is stored; the words then name only what differs
 */
export function commandWords(name: string, spec: SiteSpec, before?: SiteSpec | null): string[] {
  const old = settingsOf(before ?? {})
  const all = settingsOf(spec)
  const moved = before && isReordered(before, spec) ? matcherKeys(before) : []
  const gone = (before?.paths ?? [])
    .map(pathKey)
    .filter(key => !hasPath(spec, key) || moved.includes(key))
  const keys = new Set([...all.keys(), ...old.keys()])
  const locations = new Map(locationsOf(spec).map(([, location]) => [pathKey(location), location]))
  let isInPath = false
  const words = [...keys].flatMap(key => {
    const location = locations.get(key)
    const changed = changedWords(
      gone.includes(key) ? limitsIn(old.get(key)) : old.get(key),
      all.get(key),
      location && targetsOf(location).length > 1 ? targetsOf(location) : [],
    )
    if (key === '') return [...changed, ...gone.flatMap(each => ['--remove-path', each])]
    if (changed.length === 0) return []
    const scope = scopeWords(location ?? { path: key }, isInPath)
    isInPath ||= scope[0] === '--path' || scope[0] === '--exact-path'
    return [...scope, ...changed]
  })
  return ['site', 'set', name, ...words]
}

/** @param isInPath whether an earlier word has left the site itself */
function scopeWords(entry: Selector, isInPath: boolean): string[] {
  const { exact, suffixes, pattern = '' } = entry
  const path = barePath(entry)
  const own = [exact ? '--exact-path' : '--path', path]
  if (!hasMatcher(entry)) return own
  const matcher = suffixes ? ['--suffix', ...suffixes] : ['--pattern', pattern]
  return path === '/' && !isInPath ? matcher : [...own, ...matcher]
}

/** In the order in which they are tried. */
export function matcherKeys({ paths = [] }: SiteSpec): string[] {
  return paths.filter(hasMatcher).map(pathKey)
}

/** Whether it takes more than removing entries and appending new ones. */
function isReordered(before: SiteSpec, after: SiteSpec): boolean {
  const wanted = matcherKeys(after)
  const kept = matcherKeys(before).filter(key => wanted.includes(key))
  return kept.some((key, at) => key !== wanted[at])
}

/** As `commandWords`, for a shell. */
export function commandLine(name: string, spec: SiteSpec, before?: SiteSpec | null): string {
  const quoted = (word: string): string =>
    /^[\w./:@,+-][\w./:@,+=-]*$/.test(word) ? word : shellQuoted(word)
  return ['raft-nginx', ...commandWords(name, spec, before)].map(quoted).join(' ')
}

/** Such as `limit 100/s` and `/api: to 10.0.0.8:80`. */
export function settingLines(spec: SiteSpec): string[] {
  return [...settingsOf(spec)].flatMap(([key, settings]) =>
    [...settings].map(
      ([name, { text }]) =>
        `${key && `${key}: `}${name === 'off' ? 'switched off' : `${name} ${text}`}`,
    ),
  )
}

/** Such as `body-size 20m`, for the options that have a flag. @param fields of a site or of a path */
export function optionLines(fields: object): string[] {
  return ofFlags([...FLAGS], fields).map(([name, { text }]) => `${name} ${text}`)
}

/**
 * Such as `limit 100/s → 200/s` and `/api: cache none → on`.
 * @param mask returns a site with the values that the lines show
 */
export function changeLines(
  before: SiteSpec,
  after: SiteSpec,
  mask: (spec: SiteSpec) => SiteSpec = spec => spec,
): string[] {
  const old = settingsOf(before)
  const all = settingsOf(after)
  const shownVersions = [before, after].map(spec => settingsOf(mask(spec)))
  const lines = [...new Set([...all.keys(), ...old.keys()])].flatMap(key => {
    const names = new Set([...(all.get(key)?.keys() ?? []), ...(old.get(key)?.keys() ?? [])])
    return [...names].flatMap(name => {
      if (isSame(old.get(key)?.get(name), all.get(key)?.get(name))) return []
      const [from, to] = shownVersions.map(settings => settings.get(key)?.get(name))
      return `${key && `${key}: `}${changeText(name, from, to)}`
    })
  })
  if (!isReordered(before, after)) return lines
  return [...lines, `order of suffixes and patterns → ${matcherKeys(after).join(', ')}`]
}

function changeText(name: string, from: Setting | undefined, to: Setting | undefined): string {
  if (name === 'off') return to ? 'switched off' : 'switched on'
  if (from?.text === to?.text) return `${name} is replaced`
  const none = absentText(FLAGS.get(name))
  return `${name} ${from?.text ?? none} → ${to?.text ?? none}`
}

/** A missing option does not always mean none. */
function absentText(field: ValueField | undefined): string {
  if (field === undefined) return 'none'
  if (isOffUnlessSet(field)) return 'off'
  const { default: text = field.option.unsetBy?.[0] } = field.option
  if (text === undefined) return 'none'
  return field.top.scope === 'inherited' || text.includes(' ') ? 'default' : text
}

function hasPath({ paths = [] }: SiteSpec, key: string): boolean {
  return paths.some(path => pathKey(path) === key)
}

/** They stay when their path is removed. */
function limitsIn(settings: ReadonlyMap<string, Setting> | undefined): Map<string, Setting> {
  return new Map([...(settings ?? [])].filter(([name]) => name === 'limit'))
}

function isSame(one: Setting | undefined, other: Setting | undefined): boolean {
  return JSON.stringify(one?.words) === JSON.stringify(other?.words)
}

/** @param combined several targets. One that is named alone would replace the other. */
function changedWords(
  old: ReadonlyMap<string, Setting> = new Map(),
  all: ReadonlyMap<string, Setting> = new Map(),
  combined: readonly string[] = [],
): string[] {
  const named = combined.some(name => !old.has(name)) ? combined : []
  // `--public` drops the access rules that are not given with it.
  const isDropped = (name: string): boolean =>
    all.has('public') && !old.has('public') && ACCESS_FLAGS.includes(name.replace(/:.*/s, ''))
  const changed = [...all].filter(
    ([name, setting]) => named.includes(name) || isDropped(name) || !isSame(old.get(name), setting),
  )
  const isReset = (name: string): boolean =>
    name === 'limit' && !isSame(old.get(name), all.get(name))
  const unset = [...old.keys()].filter(name => !all.has(name) || isReset(name))
  const words = changed.map(([, { words }]) => words)
  // The aliases are arguments, so they come first.
  const first = changed[0]?.[0] === 'aliases' ? (words.shift() ?? []) : []
  return [...first, ...(unset.length > 0 ? ['--unset', ...unset] : []), ...words.flat()]
}

function settingsOf(spec: SiteSpec): Settings {
  const all = new Map(
    locationsOf(spec).map(([, location]) => [pathKey(location), ofLocation(location)]),
  )
  const { aliases = [], limits = [] } = spec
  const names =
    aliases.length === 0 ? [] : [['aliases', { words: aliases, text: aliases.join(' ') }] as const]
  all.set('', new Map([...names, ...(all.get('') ?? []), ...ofFlags(SITE_FLAGS, spec)]))
  for (const { rate, burst, by, path = '/' } of limits) {
    const key = path === '/' ? '' : pathKey({ path })
    const settings = all.get(key) ?? new Map<string, Setting>()
    const more = [
      ...(burst === undefined ? [] : ['--burst', `${burst}`]),
      ...(by ? ['--by', by] : []),
    ]
    const earlier = settings.get('limit')
    all.set(
      key,
      settings.set('limit', {
        words: [...(earlier?.words ?? []), '--limit', rate, ...more],
        text: `${earlier ? `${earlier.text}, ` : ''}${[rate, ...more].join(' ').replaceAll('--', '')}`,
      }),
    )
  }
  return all
}

function ofLocation(location: SpecLocation): Map<string, Setting> {
  const settings = new Map(ofFlags(LOCATION_FLAGS, location))
  const { access, path } = location
  for (const user of Object.keys(access?.passwords ?? {}))
    settings.set(`user:${user}`, { words: ['--user', user], text: 'with a password' })
  if (path !== undefined && isPublic(location))
    settings.set('public', { words: ['--public'], text: 'on' })
  return settings
}

function ofFlags(flags: readonly [string, ValueField][], location: object): [string, Setting][] {
  return flags.flatMap(([name, field]): [string, Setting][] => {
    const { kind, emptyWord, keysHaveColons } = field.option.type
    const separator = keysHaveColons ? '=' : ': '
    const value = valueAt(location, field.path)
    if (value === undefined || (value === false && isOffUnlessSet(field))) return []
    if (Array.isArray(value) && value.length === 0 && emptyWord === undefined) return []
    if (kind !== 'map') return [[name, settingOf(name, field, value)]]
    return Object.entries(value ?? {}).map(([key, text]) => [
      `${name}:${key}`,
      name === 'user'
        ? { words: ['--user', `${key}:${text}`], text: 'with a password' }
        : { words: [`--${name}`, `${key}${separator}${text}`.trim()], text: shown(String(text)) },
    ])
  })
}

function settingOf(name: string, { option }: ValueField, value: unknown): Setting {
  if (value === true) return { words: [`--${name}`], text: 'on' }
  if (value === false || (value === 'off' && option.negation !== undefined))
    return { words: [`--no-${name}`], text: 'off' }
  const values = [value].flat().map(String)
  if (Array.isArray(value))
    return {
      words: [`--${name}`, ...(values.length > 0 ? values : [option.type.emptyWord ?? ''])],
      text: values.join(' ') || '(empty)',
    }
  const [text = ''] = values
  return {
    words: /^-|^$/.test(text) ? [`--${name}=${text}`] : [`--${name}`, text],
    text: shown(text),
  }
}

function shown(text: string): string {
  if (text === '') return '(empty)'
  return text.length > SHOWN_CHARS_MAX || /\p{Cc}/u.test(text)
    ? `(${text.length} characters)`
    : text
}
