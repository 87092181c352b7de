/**
 * Reads an imported address list in JSON or JSON Lines, for read.ts. One walk through the document
 * serves the formats of all publishers. Each address becomes an item, whose cells are the keys and
 * values of its own object and of the objects around it:
 *
 *     {"region": "eu", "prefixes": ["192.0.2.0/24"]}   →   address=192.0.2.0/24, region=eu
 *
 * Each key counts as a column title. columns.ts gives each known title a role: `address` for a key
 * such as `cidr`, and `first` for the start of a range. CrowdSec is a program that detects
 * attackers, and calls its bans decisions.
 */
import { requireUniqueKeys } from '../../../../lib/pure/json-loss.ts'
import { requireShallowJson, tooDeepText } from '../../../../lib/pure/nesting.ts'
import { parsedOrNull } from '../../../../lib/pure/parsed-or-null.ts'
import { CELL_WORDS, type Cell, columnRole, type Item, normalizeTitle } from './columns.ts'
import { startsWithAddress } from './spellings.ts'

/** Keys whose values only contain further entries. ThreatFox uses numeric keys in this way. */
const WRAPPERS =
  /^(?:values|properties|regions|results?|data|items|entries|list|new|ipset|configuration|\d+)$/
/**
 * Keys whose contents are ignored. Most describe the response itself, and `deleted` holds
 * CrowdSec's expired decisions.
 */
const ENVELOPE = /^(?:meta(?:data)?|messages|resultinfo|deleted)$/
const DEPTH_MAX = 16

type JsonObject = Readonly<Record<string, unknown>>

export interface JsonList {
  readonly items: readonly Item[]
  readonly isCrowdSec: boolean
  /**
   * True for a response of CrowdSec's stream, which has only the changes since the last request.
   */
  readonly isPartial: boolean
}

/** Returns true if the text starts like JSON. An IPv6 address in brackets does not count. */
export function looksLikeJson(text: string): boolean {
  return /^\s*(?:\{|\[(?![\da-f]*:)|null\s*$)/i.test(text)
}

/** @throws Error if the text is not valid JSON or is nested too deeply */
export function readJson(text: string): JsonList {
  requireShallowJson(text)
  const json = parseDocuments(text)
  requireUniqueKeys(text)
  const items: Item[] = []
  let isCrowdSec = false
  const add = (cells: readonly Cell[]) => items.push({ place: `entry ${items.length + 1}`, cells })

  /** Adds an item for each address in `value`. `outerCells` come from the objects around it. */
  function walk(value: unknown, outerCells: readonly Cell[], depth: number): void {
    if (depth > DEPTH_MAX) throw new Error(`the JSON ${tooDeepText(DEPTH_MAX)}`)
    if (value === null) return
    if (Array.isArray(value)) for (const element of value) walk(element, outerCells, depth + 1)
    else if (isObject(value)) walkObject(value, outerCells, depth + 1)
    else add([['address', String(value).trim()], ...outerCells])
  }

  function walkObject(object: JsonObject, outerCells: readonly Cell[], depth: number): void {
    const { decisions, type } = object
    isCrowdSec ||= decisions !== undefined || isDecision(object)
    // In a CrowdSec alert, only `decisions` says who is banned. The alert's other fields describe
    // the attack, so they are skipped.
    walk(decisions ?? null, outerCells, depth)
    // A file from Spamhaus ends with an object of the type `metadata`, which is no entry.
    if (decisions !== undefined || type === 'metadata') return

    // Separate the keys that hold further entries from the object's own cells.
    const pairs = Object.entries(object).filter(([key, value]) => !isIgnored(key, value))
    const containers = pairs.filter(hasEntries)
    const ownCells = pairs.filter(pair => !hasEntries(pair)).flatMap(cellsOf)
    const cells = [...ownCells, ...outerCells]

    // An address under an unknown key makes an item too, so that read.ts can report that key.
    const hasAddress = ownCells.some(([key]) =>
      ['address', 'first'].includes(columnRole(key) ?? ''),
    )
    const hasUnknownAddressKey = ownCells.some(
      ([key, value]) => columnRole(key) === null && hasAnyAddress(value),
    )
    if (hasAddress || (containers.length === 0 && hasUnknownAddressKey)) add(cells)

    // A key such as `deny` or `allow` gives the action of the entries below it.
    const inherited = cells.filter(([key]) => columnRole(key) !== 'address')
    for (const [key, value] of containers)
      walk(value, isAction(key) ? [['action', key], ...inherited] : inherited, depth)
  }

  if (isObject(json) && isGitHub(json)) {
    for (const [service, value] of Object.entries(json)) {
      const isList =
        Array.isArray(value) && value.some(element => startsWithAddress(String(element)))
      if (isList) walk(value, [['service', service]], 0)
    }
  } else walk(json, [], 0)
  // CrowdSec's command `cscli` prints `null` or `[]` if it has no decisions (bans).
  isCrowdSec ||= json === null || (Array.isArray(json) && json.length === 0)

  return { items, isCrowdSec, isPartial: isObject(json) && 'new' in json }
}

/** Parses the text as JSON. If that fails but the first line is JSON, parses it as JSON Lines. */
function parseDocuments(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch (error) {
    const lines = text.split('\n')
    const first = lines.find(line => line.trim() !== '') ?? ''
    if (parsedOrNull(() => JSON.parse(first)) === null) throw error
    return lines.flatMap((line, lineIndex) => {
      const value: unknown = line.trim() === '' ? [] : parsedOrNull(() => JSON.parse(line))
      if (value === null)
        throw new Error(`line ${lineIndex + 1} is not valid JSON; is the file incomplete?`)
      return value
    })
  }
}

function isObject(value: unknown): value is JsonObject {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

/** Recognizes a CrowdSec decision, such as a ban. */
function isDecision(object: JsonObject): boolean {
  return 'value' in object && ('duration' in object || ('scope' in object && 'type' in object))
}

/**
 * Recognizes GitHub's list of its addresses. It has one key for each service, and further keys that
 * hold SSH keys and domains.
 */
function isGitHub(object: JsonObject): boolean {
  return 'verifiable_password_authentication' in object || 'hooks' in object
}

function isIgnored(key: string, value: unknown): boolean {
  return value === null || (typeof value === 'object' && ENVELOPE.test(normalizeTitle(key)))
}

function isAction(key: string): boolean {
  return CELL_WORDS.deny.test(key.toLowerCase()) || CELL_WORDS.allow.test(key.toLowerCase())
}

/** Returns true if a key holds further entries rather than a cell of its own object. */
function hasEntries([key, value]: [string, unknown]): boolean {
  if (typeof value !== 'object') return false
  return columnRole(key) === 'address' || WRAPPERS.test(normalizeTitle(key)) || isAction(key)
}

function hasAnyAddress(text: string): boolean {
  return text.split('"').some(startsWithAddress)
}

function cellsOf([key, value]: [string, unknown]): Cell[] {
  const textOf = (element: unknown) =>
    typeof element === 'string' ? element.trim() : JSON.stringify(element)
  // An array under a key that holds entries (`hasEntries`) never gets here, because `walk` handles
  // it. Of any other array, the first 100 values are enough to tell whether the key affects the import.
  const values = Array.isArray(value) ? value.slice(0, 100) : [value]
  return values.map((element): Cell => [key, textOf(element)]).filter(([, text]) => text !== '')
}
