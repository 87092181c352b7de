/**
 * Checks that a change of rules fits into nginx's shared memory zone on the smallest gateway,
 * before the leader stores anything. Rules are compiled into rows (entries of the zone), so the
 * check estimates how much the rows grow.
 *
 * Large changes may fill only a part of the zone. The rest is kept for small, urgent changes, so
 * that a ban still fits after a large import.
 *
 * The free space in the zone is called room.
 */

import { thousands } from '../../../lib/pure/format.ts'
import type { Work } from '../../../lib/pure/work.ts'
import type { CommonFields, RuleRoom } from '../../model/rules/api-types.ts'
import { ROW_BYTES_MAX } from '../../model/rules/compiled.ts'
import type { RowChanges, RuleKind, RuleView } from '../../model/rules/kind.ts'
import { rowBytes, slabBytes } from '../active/versions.ts'
import { BadRule } from './validation.ts'

/**
 * The zone size in bytes that is assumed if no gateway has shared memory. nginx's zone has this
 * size if its configuration was rendered with the option `--edge-reads 64m`.
 */
export const DEFAULT_CAPACITY = 128 * 1024 * 1024
const RULES_MAX = 1_000_000
/** A write of more rules than this is never urgent. */
export const URGENT_CHANGES_MAX = 50

/**
 * The share of the zone that all rules together may take after a change. An `urgent` change is a
 * small one, such as a ban (see `isUrgent`). A `bulk` change has rules of a kind that is imported
 * in large numbers, such as redirects.
 */
const SHARES = { bulk: 0.7, other: 0.8, urgent: 0.95 } as const
/** The share that the old and the new rows may take together during a change. */
const SHARE_WHILE_CHANGING = 0.85
/**
 * An urgent change may exceed `SHARES.urgent` if, by nginx's own report of its free memory, at
 * least this share of the zone stays free.
 */
const FREE_SHARE_MIN = 0.01
/**
 * A kind may declare a share of the zone that its rules must leave free for other kinds
 * (`leavesFree`). Only kinds that are imported in bulk declare such a share. If the share is above
 * this value, changes of the kind are never urgent.
 */
const URGENT_LEAVES_FREE = 0.05
/**
 * While a change is being applied, nginx keeps a row's old text beside the new one. Keeping both
 * texts costs this many extra bytes.
 */
const OLD_TEXT_OVERHEAD_BYTES = 12

export class NoRoom extends BadRule {}

type Rows = ReadonlyMap<string, string>
type Writes = ReadonlyMap<string, CommonFields | null>

export interface RulesBefore extends RuleView {
  readonly kinds: readonly RuleKind[]
  /** Returns the compiled rows of a kind. It is missing in the command line, which has no rows. */
  rowsOf?(kind: RuleKind): { readonly rows: Rows }
}

interface Growth {
  /** The growth in bytes after the change. It is negative if the rules shrink. */
  finalBytes: number
  /** The growth in bytes while nginx has both the old and the new rows. */
  peakBytes: number
  /** The growth in the number of rules. */
  rules: number
  /** Whether the change has rules of a kind that is imported in bulk, such as redirects. */
  isBulk: boolean
}

/**
 * Whether the writes are urgent, and so may use the room that imports leave free. A write is urgent
 * if it is small, and has only kinds such as bans, allowed addresses, purges, pools, limits or
 * maintenance.
 */
export function isUrgent(kinds: readonly RuleKind[], writes: Writes): boolean {
  if (writes.size > URGENT_CHANGES_MAX) return false
  const neverUrgent = kinds.filter(({ leavesFree = 0 }) => leavesFree > URGENT_LEAVES_FREE)
  const names = [...writes].flatMap(([name, rule]) => (rule === null ? [] : name))
  return !neverUrgent.some(kind => names.some(name => name.startsWith(`${kind.name}/`)))
}

/**
 * Throws if the writes do not fit.
 * @param writes the rules by `kind/id`; null deletes a rule
 * @param room the capacity and the current use of the smallest zone
 * @throws NoRoom
 */
export function* checkRoom(before: RulesBefore, writes: Writes, room: RuleRoom): Work<void> {
  if ([...writes.values()].every(rule => rule === null || rule.off)) return

  const growth: Growth = { finalBytes: 0, peakBytes: 0, rules: 0, isBulk: false }
  for (const kind of before.kinds) yield* addGrowth(growth, kind, before, writes)
  const { finalBytes, peakBytes, rules, isBulk } = growth
  const { used, capacity, free = capacity } = room

  if (isUrgent(before.kinds, writes)) {
    if (finalBytes <= 0 || free - peakBytes >= FREE_SHARE_MIN * capacity) return
    return checkShare(room, used + finalBytes, SHARES.urgent, 'the rules')
  }

  if (rules > 0 && room.rules + rules > RULES_MAX) {
    const [count, max] = [room.rules + rules, RULES_MAX].map(thousands)
    throw new NoRoom(`there would be ${count} rules, and the limit is ${max}; nothing was changed`)
  }
  if (finalBytes > 0)
    checkShare(room, used + finalBytes, SHARES[isBulk ? 'bulk' : 'other'], 'the rules')
  const peakSubject = 'during the change, the old and the new rules together'
  if (peakBytes > 0) checkShare(room, used + peakBytes, SHARE_WHILE_CHANGING, peakSubject)
}

function checkShare(room: RuleRoom, bytes: number, share: number, subject: string): void {
  const { capacity, gateway } = room
  if (bytes <= share * capacity) return
  const zone = gateway === '' ? 'the default zone' : `the zone of ${gateway}`
  const limit = `${mebibytes(share * capacity)}, ${Math.round(100 * share)} % of ${zone}`
  throw new NoRoom(
    `no room in nginx's memory: ${subject} would take ${mebibytes(bytes)}, and the limit for this change is ${limit}. Nothing was changed. Remove rules, or render nginx's configuration with a larger --edge-reads`,
  )
}

function mebibytes(bytes: number): string {
  return `${(bytes / 2 ** 20).toFixed(2)} MiB`
}

/**
 * Estimates the growth by compiling only the changed rules, before and after. The estimate is too
 * high if a changed rule shares a row with unchanged rules.
 */
function* addGrowth(
  growth: Growth,
  kind: RuleKind,
  before: RulesBefore,
  writes: Writes,
): Work<void> {
  const prefix = `${kind.name}/`
  // A kind's `compiler` turns the rules that it is given into rows.
  const oldCompiler = kind.compiler()
  const newCompiler = kind.compiler()
  const active = before.all(kind)
  for (const [name, rule] of writes) {
    yield 0.01
    if (!name.startsWith(prefix)) continue
    const id = name.slice(prefix.length)
    const oldRule = active.get(id)
    const newRule = rule?.off ? null : rule
    if (oldRule) oldCompiler.update(id, oldRule)
    if (newRule) newCompiler.update(id, newRule)
    growth.rules += Number(newRule !== null) - Number(oldRule !== undefined)
    growth.isBulk ||= newRule !== null && kind.leavesFree !== undefined
    yield 1
  }

  const oldRows = yield* collectRows(oldCompiler.compile(before))
  const rows = yield* collectRows(newCompiler.compile(before))
  yield* addRowGrowth(growth, oldRows, rows)
  checkLengths(oldRows, rows, before.rowsOf?.(kind).rows ?? oldRows)
}

function* collectRows(changes: RowChanges): Work<Rows> {
  const rows = new Map<string, string>()
  for (const [name, text] of changes) {
    if (text !== null) rows.set(name, text)
    yield 0.5
  }
  return rows
}

/**
 * Adds the growth in bytes that results when `rows` replace `oldRows`. `rowBytes` is the size of a
 * whole row in the zone, and `slabBytes` rounds a size up as nginx's allocator does.
 */
function* addRowGrowth(growth: Growth, oldRows: Rows, rows: Rows): Work<void> {
  for (const [name, old] of oldRows) {
    const bytes = Buffer.byteLength(old)
    growth.finalBytes -= rowBytes(name, old)
    if (!rows.has(name))
      growth.peakBytes += slabBytes(bytes + OLD_TEXT_OVERHEAD_BYTES) - slabBytes(bytes)
    yield 0.1
  }
  for (const [name, text] of rows) {
    const old = oldRows.get(name)
    growth.finalBytes += rowBytes(name, text)
    if (old === undefined) growth.peakBytes += rowBytes(name, '')
    if (old !== text)
      growth.peakBytes += slabBytes(Buffer.byteLength(text + (old ?? '')) + OLD_TEXT_OVERHEAD_BYTES)
    yield 0.1
  }
}

/**
 * Refuses a change that makes a row too long.
 * @param stored the kind's rows, compiled from all its rules
 */
function checkLengths(oldRows: Rows, rows: Rows, stored: Rows): void {
  const bytesIn = (table: Rows, name: string): number => Buffer.byteLength(table.get(name) ?? '')
  for (const name of rows.keys()) {
    const added = bytesIn(rows, name) - bytesIn(oldRows, name)
    const bytes = bytesIn(stored, name) + added
    if (added <= 0 || bytes <= ROW_BYTES_MAX) continue
    throw new NoRoom(
      `the rules for "${name.slice(0, 100)}" would take ${bytes} bytes, and the limit is ${ROW_BYTES_MAX}. Nothing was changed. Give them different hosts or paths`,
    )
  }
}
