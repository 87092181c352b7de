/**
 * Changed objects in words, for the command line and the page. To users a site and its own pools
 * are one object, but the history records them as separate rules.
 */

import { harmlessLine } from '../../../lib/pure/harmless.ts'
import { joinedIfShort, verbOf } from '../../../types/change-words.ts'
import type { ChangedObject } from '../../../types/changes.ts'
import { LEADERS_FIELDS } from '../rules/leaders-fields.ts'

const SIGNS = { added: '+', changed: '~', removed: '-' } as const
const LINE_LENGTH_MAX = 120
const VALUE_LENGTH_MAX = 200
/** A file is shown by the lines of its patch. */
const FILE_FIELDS = ['patch', 'sha256']

type Fields = Readonly<Record<string, unknown>>

/** Such as `~ limit api: rate 10/s → 1/s`. Further lines are indented: many fields, or the patch of a file. */
export function objectLines(object: ChangedObject): string[] {
  const { kind, id, before, after } = object
  const owner = kind === 'pool' ? siteOf(object) : null
  const title = `${SIGNS[verbOf(object)]} ${kind} ${id}${owner === null ? '' : ` of site ${owner}`}`
  const shown = partsOf(object, name => ![...FILE_FIELDS, ...LEADERS_FIELDS].includes(name))
  const parts = shown.length > 0 || !before || !after ? shown : leadersParts(object)
  const line = parts.length === 0 ? title : `${title}: ${parts.join(', ')}`
  const { patch } = after ?? before ?? {}
  const hunks = typeof patch === 'string' && patch !== '' ? patch.trimEnd().split(/\r?\n/) : []
  const [first, rest] = line.length > LINE_LENGTH_MAX ? [title, parts] : [line, []]
  return [first, ...[...rest, ...hunks].map(each => `    ${each}`)].map(harmlessLine)
}

/** For a rule of which nothing else has changed. */
function leadersParts(object: ChangedObject): string[] {
  const isMoved = partsOf(object, name => name === 'order').length > 0
  const others = partsOf(object, name => name === 'applied' || name === 'site')
  return [
    ...(isMoved ? ['moved in the order of rules'] : []),
    ...others.filter(part => !part.startsWith('applied.digest')),
  ]
}

function partsOf({ before, after }: ChangedObject, isShown: (field: string) => boolean): string[] {
  const textsIn = (fields: Fields | null) =>
    new Map(
      Object.entries(fields ?? {}).flatMap(entry => (isShown(entry[0]) ? textsOf(entry) : [])),
    )
  const old = textsIn(before)
  const now = textsIn(after)
  return [...new Set([...old.keys(), ...now.keys()])].flatMap(name => {
    const was = old.get(name)
    const is = now.get(name)
    if (was === is) return []
    if (before === null || after === null) return `${name} ${shortened(was ?? is)}`
    return `${name} ${shortened(was)} → ${shortened(is)}`
  })
}

function shortened(text: string | undefined): string {
  if (text === undefined) return 'none'
  return text.length > VALUE_LENGTH_MAX ? `${text.slice(0, VALUE_LENGTH_MAX)}…` : text || '""'
}

/** The fields of an inner object are named like `check.path`. */
function textsOf([name, value]: [string, unknown]): [string, string][] {
  if (value === null || value === undefined) return []
  if (typeof value !== 'object') return [[name, String(value)]]
  if (!Array.isArray(value)) {
    const inner = Object.entries(value).flatMap(([field, each]) =>
      textsOf([`${name}.${field}`, each]),
    )
    return inner.length > 0 ? inner : [[name, 'on']]
  }
  if (value.some(item => typeof item === 'object'))
    return value.flatMap((item, at) => itemTexts(`${name}.${at + 1}`, item ?? {}))
  return value.length === 0 ? [] : [[name, value.join(' ')]]
}

/** Backends and paths are identified by name, so that a new one does not shift those that follow. */
function itemTexts(place: string, item: Fields): [string, string][] {
  const { address, state = 'up', weight = 1, backup, path, exact, ...rest } = item
  if (typeof address === 'string') {
    const notes = [state, weight !== 1 && `weight ${weight}`, backup && 'backup']
    return [[`backend ${address}`, notes.filter(Boolean).join(' ')]]
  }
  const isPath = typeof path === 'string' && place.startsWith('paths.')
  return isPath ? textsOf([`${exact ? '=' : ''}${path}`, rest]) : textsOf([place, item])
}

/** The kinds of objects for which `siteOf` can return a name. */
export const SITE_PART_KINDS: readonly string[] = ['site', 'pool']

/** The name of the site that the object is, or whose own pool it is; null for any other object. */
export function siteOf({ kind, id, before, after }: ChangedObject): string | null {
  if (kind === 'site') return id
  if (kind !== 'pool') return null
  const { site } = { ...before, ...after }
  return typeof site === 'string' ? site : null
}

/**
 * A summary in which a site stands for its own pools, such as `changed site shop.example (pool shop.example_api)`.
 * Null if it would be too long.
 */
export function summaryBySite(all: readonly ChangedObject[]): string | null {
  const sites = new Set(all.filter(({ kind }) => kind === 'site').map(({ id }) => id))
  const phrases = all.flatMap(object => {
    const name = `${object.kind} ${object.id}`
    const owner = object.kind === 'pool' ? siteOf(object) : null
    if (owner === null) return `${verbOf(object)} ${name}`
    if (sites.has(owner)) return []
    // A pool can outlive its site.
    const verb = verbOf(object)
    return verb === 'changed' ? `changed site ${owner} (${name})` : `${verb} ${name}`
  })
  return joinedIfShort(phrases)
}
