/**
 * Reads lists in JSON and JSON Lines. One walk serves all publishers: an address inherits the
 * columns of the objects around it.
 */
import { parsedOrNull } from '../../../lib/parsed-or-null.ts'
import { type Cell, type Item, roleOf, WORDS, wordOf } from './columns.ts'
import { startsWithAddress } from './spellings.ts'

/** These keys only wrap the entries. ThreatFox uses numbers as such keys. */
const WRAPPERS =
  /^(?:values|properties|regions|results?|data|items|entries|list|new|ipset|configuration|\d+)$/
/**
 * These keys describe the response, not its entries. `deleted` has CrowdSec's expired decisions.
 */
const ENVELOPE = /^(?:meta(?:data)?|messages|resultinfo|deleted)$/
const DEPTH_MAX = 16

type JsonObject = Readonly<Record<string, unknown>>

export interface JsonList {
  readonly items: readonly Item[]
  readonly isCrowdSec: boolean
  /** CrowdSec's stream has only what has changed since the last request. */
  readonly isPartial: boolean
}

export function looksLikeJson(text: string): boolean {
  return /^\s*(?:\{|\[(?![\da-f]*:)|null\s*$)/i.test(text)
}

/** @throws Error if the text is not valid JSON or is nested too deeply */
export function readJson(text: string): JsonList {
  const json = parseDocuments(text)
  const items: Item[] = []
  let isCrowdSec = false
  const add = (cells: readonly Cell[]) => items.push({ place: `entry ${items.length + 1}`, cells })

  function walk(value: unknown, around: readonly Cell[], depth: number): void {
    if (depth > DEPTH_MAX) throw new Error(`the JSON is nested more than ${DEPTH_MAX} levels deep`)
    if (value === null) return
    if (Array.isArray(value)) for (const each of value) walk(each, around, depth + 1)
    else if (isObject(value)) walkObject(value, around, depth + 1)
    else add([['address', String(value).trim()], ...around])
  }

  function walkObject(object: JsonObject, around: readonly Cell[], depth: number): void {
    const { decisions, type } = object
    isCrowdSec ||= decisions !== undefined || isDecision(object)
    // The rest of an alert tells who has attacked, not who is banned.
    walk(decisions ?? null, around, depth)
    // Spamhaus ends with a line of metadata.
    if (decisions !== undefined || type === 'metadata') return
    const pairs = Object.entries(object).filter(([key, value]) => !isAside(key, value))
    const inner = pairs.filter(hasEntries)
    const own = pairs.filter(pair => !hasEntries(pair)).flatMap(cellsOf)
    const cells = [...own, ...around]
    const hasAddress = own.some(([key]) => ['address', 'first'].includes(roleOf(key) ?? ''))
    const hasUnread = own.some(([key, value]) => roleOf(key) === null && hasAnyAddress(value))
    if (hasAddress || (inner.length === 0 && hasUnread)) add(cells)
    const inherited = cells.filter(([key]) => roleOf(key) !== 'address')
    for (const [key, value] of inner)
      walk(value, isAction(key) ? [['action', key], ...inherited] : inherited, depth)
  }

  if (isObject(json) && isGitHub(json)) {
    for (const [service, value] of Object.entries(json)) {
      const isList = Array.isArray(value) && value.some(each => startsWithAddress(String(each)))
      if (isList) walk(value, [['service', service]], 0)
    }
  } else walk(json, [], 0)
  // cscli prints `null` or `[]` when no decision is left.
  isCrowdSec ||= json === null || (Array.isArray(json) && json.length === 0)
  return { items, isCrowdSec, isPartial: isObject(json) && 'new' in json }
}

function parseDocuments(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch (error) {
    const lines = text.split('\n')
    const first = lines.find(line => line.trim() !== '') ?? ''
    if (parsedOrNull(() => JSON.parse(first)) === null) throw error
    return lines.flatMap((line, at) => {
      const value: unknown = line.trim() === '' ? [] : parsedOrNull(() => JSON.parse(line))
      if (value === null)
        throw new Error(`line ${at + 1} is not valid JSON; is the file incomplete?`)
      return value
    })
  }
}

function isObject(value: unknown): value is JsonObject {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

function isDecision(object: JsonObject): boolean {
  return 'value' in object && ('duration' in object || ('scope' in object && 'type' in object))
}

/**
 * Recognizes GitHub's list, which has a key for each service, beside keys for SSH keys and domains.
 */
function isGitHub(object: JsonObject): boolean {
  return 'verifiable_password_authentication' in object || 'hooks' in object
}

function isAside(key: string, value: unknown): boolean {
  return value === null || (typeof value === 'object' && ENVELOPE.test(wordOf(key)))
}

function isAction(key: string): boolean {
  return WORDS.deny.test(key.toLowerCase()) || WORDS.allow.test(key.toLowerCase())
}

function hasEntries([key, value]: [string, unknown]): boolean {
  if (typeof value !== 'object') return false
  return roleOf(key) === 'address' || WRAPPERS.test(wordOf(key)) || isAction(key)
}

function hasAnyAddress(text: string): boolean {
  return text.split('"').some(startsWithAddress)
}

function cellsOf([key, value]: [string, unknown]): Cell[] {
  const textOf = (one: unknown) => (typeof one === 'string' ? one.trim() : JSON.stringify(one))
  // An unknown key is refused by its name, so one value is enough.
  const values = Array.isArray(value) ? value.slice(0, 100) : [value]
  return values.map((one): Cell => [key, textOf(one)]).filter(([, text]) => text !== '')
}
