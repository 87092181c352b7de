/**
 * Interprets one item (a line, row or JSON object) of an imported address list, for read.ts. It
 * turns the item's cells into networks and the fields of their rule:
 *
 *     ip=192.0.2.0, mask=24, comment=spam   →   192.0.2.0/24 with { reason: 'spam' }
 *
 * A cell is a pair of column title and value. columns.ts gives each title a role, such as
 * `address`, `length` (of the prefix) or `end` (the expiry).
 */

import { parseDays } from '../../../../lib/pure/duration.ts'
import { contains, type Network } from '../../../model/network.ts'
import type { RuleFields } from '../../../model/rules/api-types.ts'
import { mayBeLength, mayBeTime } from '../cell-values.ts'
import { reasonField } from '../input.ts'
import { CELL_WORDS, type Cell, type ColumnRole, columnRole, type Item } from './columns.ts'
import { isNetmask, parseAddressNotation, startsWithAddress } from './spellings.ts'

/** The list into which the addresses are imported. */
export type TargetList = 'deny' | 'allow'

export interface ReadOptions {
  readonly list: TargetList
  /**
   * Whether the file comes from CrowdSec, a program that detects attackers. It calls a ban a
   * decision, and the type of the banned thing its scope.
   */
  readonly isCrowdSec: boolean
  /** The time from which durations are counted. */
  readonly nowMs: number
}

type CellsByRole = Partial<Record<ColumnRole, Cell[]>>

/**
 * Matches a value with a CrowdSec scope, such as `Ip:192.0.2.1` or `Country:FR`. The scope must
 * contain a letter from g to z, so that the first group of an IPv6 address does not match.
 */
const SCOPED = /^([a-f]*[g-z][a-z]*):(.*)$/is
/**
 * These titles always mean an expiry, so a value such as `tomorrow` is a mistake and not a note.
 */
const EXPIRY_TITLE = /^(?:duration|expiration|expires|for)$/i
const DATE = /^\d{4}-\d\d-\d\d(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?) ?(Z|UTC|[+-]\d\d:?\d\d)?)?$/

/**
 * Returns the networks and rule fields of an item. Returns null if the item has expired, is
 * disabled, is not about an address, or belongs to another list.
 * @throws Error if a cell is not understood
 */
export function interpretItem(
  item: Item,
  options: ReadOptions,
): { networks: Network[]; rule: RuleFields; warning: string | undefined } | null {
  const cellsByRole: CellsByRole = {}
  let warning: string | undefined
  for (const cell of item.cells) {
    // The role `describes` is for columns that do not affect the rule.
    const role = columnRole(cell[0]) ?? 'describes'
    if (isOnlyNote(role, cell, item))
      warning ??= `${quoted(cell[1])} in the column ${quoted(cell[0])} is not understood and was ignored`
    else if (role !== 'describes') cellsByRole[role] = [...(cellsByRole[role] ?? []), cell]
  }

  if (!belongsOnList(cellsByRole, options)) return null
  const endMs = cellsByRole.end?.[0] && parseExpiryMs(cellsByRole.end[0], options.nowMs)
  if (endMs !== undefined && endMs <= options.nowMs) return null
  // A decision that CrowdSec only simulates becomes a count-only rule (`dryRun`).
  const rule = {
    ...reasonField(cellsByRole.reason?.[0]?.[1]),
    ...(cellsByRole.simulated?.some(isYes) && { dryRun: true }),
    ...(endMs !== undefined && { expires: new Date(endMs).toISOString() }),
  }

  const networks = addressTextsOf(cellsByRole).flatMap(text => {
    try {
      const bare = options.isCrowdSec
        ? text.replace(SCOPED, '$2')
        : text.replace(/^(?:ip|range):/i, '')
      return parseAddressNotation(bare, options.isCrowdSec || item.dropsHostBits === true)
    } catch (error) {
      throw new Error(`${quoted(text)}: ${(error as Error).message}`)
    }
  })
  return { networks, rule, warning }
}

/**
 * Whether a cell is only a note, although its column title has a role. For example, a `status`
 * column may say "confirmed", and a `from` column may name a person instead of the start of a
 * range.
 */
function isOnlyNote(role: ColumnRole, [title, value]: Cell, item: Item): boolean {
  const word = value.toLowerCase()
  if (/^from$/i.test(title)) return !/\d|:/.test(value)
  // Text such as #N/A is a spreadsheet's error. The real value is missing, so the cell must not
  // pass as a note.
  if (value.startsWith('#') && role !== 'status') return false
  if (role === 'length') return !/\d/.test(value)
  if (role === 'end')
    return !EXPIRY_TITLE.test(title) && !mayBeTime(value) && !CELL_WORDS.never.test(word)
  if (role === 'address') return onlyDescribesAddress([title, value], item)
  if (role !== 'status' && !/^(?:mode|policy)$/i.test(title)) return false
  // A status or mode is a note unless it is one of the words that columns.ts knows.
  const { listed, unlisted, deny, allow, otherAction, family, no } = CELL_WORDS
  const known = [listed, unlisted, deny, allow, otherAction, family, no]
  return !known.some(words => words.test(word))
}

/**
 * Returns true if a cell in an address column only describes the item's address. Such a cell holds
 * a name, or the wider network that contains the address.
 */
function onlyDescribesAddress([title, value]: Cell, { cells }: Item): boolean {
  const addresses = cells.filter(([other]) => columnRole(other) === 'address')
  const [[firstTitle, first] = [title, value]] = addresses
  if (!startsWithAddress(value)) {
    const isName = /\p{L}/u.test(value) && !value.includes(':') && !mayBeLength(value)
    // A column titled `network` may hold the network's name, even if it comes first.
    const isSecondaryColumn = title !== firstTitle || /^network$/i.test(title)
    return isName && isSecondaryColumn && addresses.some(([, other]) => startsWithAddress(other))
  }
  // If one column has `192.0.2.0` and another has `192.0.2.0/24`, the row may mean the whole
  // network, so the second cell must not be ignored.
  if (title === firstTitle || !value.includes('/') || value.startsWith(`${first}/`)) return false
  try {
    const [outer] = parseAddressNotation(value, true)
    const isInside = (network: Network) =>
      outer && network.bits > outer.bits && contains(outer, network)
    return parseAddressNotation(first, false).every(isInside)
  } catch {
    return false
  }
}

export function quoted(text: string): string {
  return JSON.stringify(text.length > 60 ? `${text.slice(0, 60)}…` : text)
}

function unknownValue([title, value]: Cell, expected: string): Error {
  return new Error(`${quoted(value)} in the column ${quoted(title)} is not ${expected}`)
}

function isYes(cell: Cell): boolean {
  const word = cell[1].toLowerCase()
  if (CELL_WORDS.yes.test(word) || CELL_WORDS.no.test(word)) return CELL_WORDS.yes.test(word)
  throw unknownValue(cell, 'true or false')
}

/** Returns false if the item is disabled, is not about an address, or is for another list. */
function belongsOnList(cellsByRole: CellsByRole, { list, isCrowdSec }: ReadOptions): boolean {
  // `iocType` is the type of an entry in ThreatFox's lists, such as `ip:port` or `domain`.
  const { action = [], status = [], enabled = [], disabled = [], iocType = [] } = cellsByRole
  // The scope counts only in CrowdSec's files. In Google's list, `scope` is a region.
  const scope =
    SCOPED.exec(cellsByRole.address?.[0]?.[1] ?? '')?.[1] ?? cellsByRole.scope?.[0]?.[1] ?? 'ip'
  if (isCrowdSec && !/^(?:ip|range)$/i.test(scope)) return false

  const isForList = (cell: Cell): boolean => {
    const word = cell[1].toLowerCase()
    // `CELL_WORDS.family` matches types such as `ipv4`, which name no action.
    if (CELL_WORDS[list].test(word) || CELL_WORDS.family.test(word)) return true
    // CrowdSec's users can define their own types of decision, so an unknown type is no mistake.
    const actions = [CELL_WORDS.deny, CELL_WORDS.allow, CELL_WORDS.otherAction]
    if (isCrowdSec || actions.some(pattern => pattern.test(word))) return false
    throw unknownValue(cell, 'an action such as deny or allow')
  }

  const isListed = (cell: Cell): boolean => {
    const word = cell[1].toLowerCase()
    if (CELL_WORDS.listed.test(word) || CELL_WORDS.unlisted.test(word))
      return CELL_WORDS.listed.test(word)
    if (CELL_WORDS.deny.test(word) || CELL_WORDS.allow.test(word)) return isForList(cell)
    throw unknownValue(cell, 'a status such as enabled or disabled')
  }

  return (
    iocType.every(([, type]) => /^ip/i.test(type)) &&
    action.every(isForList) &&
    status.every(isListed) &&
    enabled.every(isYes) &&
    !disabled.some(isYes)
  )
}

/** Returns the expiry time in Unix ms, or undefined for "never". A time without a zone is UTC. */
function parseExpiryMs(cell: Cell, nowMs: number): number | undefined {
  const [, text] = cell
  if (CELL_WORDS.never.test(text.toLowerCase())) return undefined
  if (/^\d{10}$/.test(text)) return 1000 * Number(text)
  // 0 is ambiguous: it means "never expires" in some tools, and "has expired" in others.
  if (text === '0') throw unknownValue(cell, 'clear; write "never" or "0s"')

  const ms = parseDays(text)
  const [date, time = '00:00', zone = 'Z'] = DATE.exec(text) ?? []
  const endMs =
    ms === null
      ? Date.parse(`${date?.slice(0, 10)}T${time}${zone.replace('UTC', 'Z')}`)
      : nowMs + ms
  if (new Date(endMs).getUTCFullYear() <= 9999) return endMs
  throw unknownValue(cell, 'a duration such as 4h or 7d, or a time such as 2030-01-31T12:00Z')
}

/** Joins an item's address, range and length cells into one text per address or range. */
function addressTextsOf(cells: CellsByRole): string[] {
  const { address = [], first = [], last = [], length = [] } = cells
  // A column titled `prefix` or `cidr` holds a whole network in some files, and only the prefix
  // length in others.
  const isLength = ([, value]: Cell) => !startsWithAddress(value) || isNetmask(value)
  const candidates = [...first, ...address]
  const starts =
    candidates.length > 1 && !candidates.every(isLength)
      ? candidates.filter(cell => !isLength(cell))
      : candidates
  const lengths = [...length, ...candidates.filter(cell => !starts.includes(cell))]

  const [[, start = ''] = []] = starts
  if (start === '') throw new Error('it has no address')
  if (last.length > 0) return [`${start}-${last[0]?.[1]}`]

  // A row may have one IPv4 column and one IPv6 column. In all other cases, two address or length
  // columns must have the same value.
  const isOneOfEachFamily = starts.length === 2 && starts.every(([title]) => /v[46]/i.test(title))
  if (isOneOfEachFamily && lengths.length === 0) return starts.map(([, value]) => value)
  const [one, other] = starts.length > 1 ? starts : lengths
  if (one !== undefined && other !== undefined && one[1] !== other[1]) {
    throw new Error(
      `the columns ${quoted(one[0])} and ${quoted(other[0])} both contain addresses; exclude one with --ignore-column`,
    )
  }

  // Append the prefix length, unless the address already includes it. A leading slash and a
  // spreadsheet's trailing `.0` are removed from the length first.
  const bits = lengths[0]?.[1].replace(/^\/|(?<=^\d+)\.0$/g, '')
  const isRepeated = start.endsWith(`/${bits}`) || (start.includes('/') && isNetmask(bits ?? ''))
  return [bits === undefined || isRepeated ? start : `${start}/${bits}`]
}
