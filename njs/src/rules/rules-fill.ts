/**
 * Receives the compiled rules from the agent of this host: see agent/src/sites/rules/filler.ts.
 *
 * Other workers read while this one writes, and a change may take many batches. So the row `#versions` ends in a number, the
 * epoch. A request reads it once, and then sees every row as it was in that epoch:
 *
 *     stage     a row that changes gets a history, newest first: `\r8\tnew text\r0\told text`. `\r8` alone: deleted
 *     switch    one write of `#versions` raises the epoch to 8
 *     settle    seconds later, when no request has an earlier epoch, the row becomes its plain text again
 */

import type { RulesRequest, RulesResponse } from '../../../agent/src/types/njs-types.ts'
import { answerAgent } from './memory.ts'

type Zone = NgxSharedDict<string>
type BulkKind = readonly [kind: string, leavesFree: number]

/** The build takes them from the kinds of rules. */
declare const BULK_KINDS: readonly BulkKind[]

const WATERMARK = '#mark'
const VERSIONS = '#versions'
/** Always left free, so that the watermark and the epoch can be written. */
const RESERVE_BYTES = 32 * 1024
/** A row that changes very often keeps its last two texts, and earlier ones up to this length. */
const HISTORY_MAX = 32 * 1024
const ALL_NAMES = 100_000_000

function apply(r: NginxHTTPRequest): void {
  const request = JSON.parse(r.requestText as string) as RulesRequest
  const dict = ngx.shared.raft_rules as Zone
  const staged: string[] = []
  let names: string[] = []
  if (request.list) names = dict.keys(ALL_NAMES).filter(name => name !== WATERMARK)
  else if (request.from === (dict.get(WATERMARK) ?? '')) names = write(dict, request, staged)
  answerAgent(r, {
    mark: dict.get(WATERMARK) ?? '',
    names,
    isCompiled: Boolean(r.variables.raft_built),
    zone: { capacity: dict.capacity, free: dict.freeSpace(), epoch: epochOf(dict), staged },
  } satisfies RulesResponse)
}

function epochOf(dict: Zone): number {
  const versions = dict.get(VERSIONS) ?? ''
  return +versions.slice(versions.lastIndexOf('|') + 1)
}

/** @param staged gets the names of rows with a history @returns the names of the rows for which there is no room */
function write(dict: Zone, request: RulesRequest, staged: string[]): string[] {
  const epoch = epochOf(dict)
  // Requests do not read a memory that lacks this row.
  const isStaged = request.stage === true && dict.has('#')
  const withoutRoom: string[] = []
  request.rows?.forEach(row => {
    const name = row[0]
    const old = dict.get(name)
    const before = entriesOf(old, epoch)
    const value = isStaged ? historyWith(before, row[1], epoch + 1) : row[1]
    const grows = (row[1] ?? '').length > (textOf(before[0]) ?? '').length
    const fits = dict.freeSpace() - (value ?? '').length >= reserveOf(dict, name, grows, request)
    const isStored = value === old || (fits && store(dict, name, value))
    if (isStored && value?.[0] === '\r') staged.push(name)
    // A zone that has no room for a history must still be able to shrink.
    if (!isStored && (grows || !store(dict, name, row[1]))) withoutRoom.push(name)
  })
  request.settle?.forEach(name => {
    const old = dict.get(name)
    if (old?.[0] === '\r') store(dict, name, settled(old, request.settleUpTo as number))
  })
  if (request.versions !== undefined) dict.set(VERSIONS, request.versions + (epoch + 1))
  dict.set(WATERMARK, request.to ?? '')
  return withoutRoom
}

/** The history of a row, without what was staged for a switch that has not come. */
function entriesOf(value: string | undefined, epoch: number): string[] {
  if (value === undefined) return []
  if (value[0] !== '\r') return [`0\t${value}`]
  return value.split('\r').filter(entry => Number.parseInt(entry, 10) <= epoch)
}

function textOf(entry: string | undefined): string | undefined {
  const tab = entry === undefined ? -1 : entry.indexOf('\t')
  return tab < 0 ? undefined : entry?.slice(tab + 1)
}

function valueFor(entries: readonly string[]): string | undefined {
  const isPlain = entries.length === 0 || entries[0]?.[0] === '0'
  return isPlain ? textOf(entries[0]) : `\r${entries.join('\r')}`
}

function historyWith(
  before: readonly string[],
  text: string | undefined,
  epoch: number,
): string | undefined {
  if (text === textOf(before[0])) return valueFor(before)
  const entries = [text === undefined ? `${epoch}` : `${epoch}\t${text}`].concat(before)
  let length = 0
  for (let at = 2; at < entries.length; at++) {
    length += (entries[at] as string).length
    if (length > HISTORY_MAX) return valueFor(endingAt(entries, at - 1))
  }
  return valueFor(entries)
}

function settled(history: string, epoch: number): string | undefined {
  const entries = history.split('\r').slice(1)
  const last = entries.findIndex(entry => Number.parseInt(entry, 10) <= epoch)
  return last < 0 ? history : valueFor(endingAt(entries, last))
}

/** The entry `last` then stands for all earlier epochs. */
function endingAt(entries: readonly string[], last: number): string[] {
  const text = textOf(entries[last])
  return entries.slice(0, last).concat(text === undefined ? [] : [`0\t${text}`])
}

/** Bulk kinds may not fill the zone, so that urgent rules still fit. Their head rows may. */
function reserveOf(dict: Zone, name: string, grows: boolean, request: RulesRequest): number {
  // The histories of many deleted rows must leave room for the rest of their change.
  if (!grows) return 2 * RESERVE_BYTES
  const bulk = BULK_KINDS.find(kind => name.startsWith(kind[0]) && name !== kind[0])
  return bulk === undefined || request.isUrgent ? RESERVE_BYTES : dict.capacity * bulk[1]
}

/** False if there is no room. */
function store(dict: Zone, name: string, value: string | undefined): boolean {
  try {
    if (value === undefined) dict.delete(name)
    else dict.set(name, value)
    return true
  } catch {
    return false
  }
}

export default { apply }
