/**
 * Records a change in the history, in the same transaction that makes the change, so that neither
 * exists without the other. A feature calls `recordChange` in place of `commit`:
 *
 *     const objects = [{ kind: 'token', id: name, before: null, after: { role } }]
 *     await recordChange(node, { origin: originOf(request), objects }, [TOKENS.set(…)])
 *
 * An object is one changed thing, such as a token or a site, with its state before and after. The
 * origin is the change's author and message. The objects must not contain secrets. They are stored
 * compressed, in one or more parts (storage.ts). sites/undo lists, trims and undoes the
 * recorded changes.
 */
import { randomBytes } from 'node:crypto'
import { deflateRawSync } from 'node:zlib'
import { clusterClock } from '../../lib/os/cluster-clock.ts'
import { finishInTurns } from '../../lib/os/turns.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import type { Work } from '../../lib/pure/work.ts'
import type { Operation } from '../../store/api/kv/transaction.ts'
import { outlineOf } from '../../types/change-words.ts'
import type { Change, Origin } from '../../types/changes.ts'
import { commit, execute, type RecordNode } from '../records.ts'
import {
  ENTRIES,
  type Entry,
  HEAD,
  PARTS,
  type RecordedObject,
  readHead,
  UNCOMMITTED_PARTS,
} from './storage.ts'

/** A change to record. It does not have a number yet. */
export interface ChangeDraft extends Pick<Change, 'automatic' | 'undoes' | 'rollsBackTo'> {
  readonly origin: Origin
  /** The changed objects, each listed at most once. */
  readonly objects: readonly RecordedObject[]
  /** By default, the summary is made from the objects. */
  readonly summary?: string
  /** By default, the current time is used. */
  readonly timeMs?: number
}

/** A change that is ready for `commitChange`. */
export interface PreparedChange {
  readonly change: Omit<Change, 'number' | 'time'>
  readonly parts: Entry['parts']
  /** The size that the change adds to the history. */
  readonly bytes: number
  /**
   * The operations to add to the change's transaction. For a small change, they write its only
   * part. For a large change, the parts are already stored, and the operations delete the
   * `UNCOMMITTED_PARTS` record, which marks those parts as uncommitted.
   */
  readonly operations: readonly Operation[]
}

type Node = Pick<RecordNode, 'query' | 'propose'>

/** The maximum size of one part. An agent does nothing else while it compresses or reads a part. */
const PART_BYTES_MAX = 256 * 1024
/** The estimated bytes for a change's keys, number and time. */
const OVERHEAD_BYTES = 200

/**
 * Executes the operations, and records the change, in one log entry. Works on the leader only.
 * @returns the number of the change; null if a condition did not hold, and nothing was written
 * @throws WriteFailed
 */
export async function recordChange(
  node: Node,
  draft: ChangeDraft,
  operations: readonly Operation[] = [],
): Promise<number | null> {
  return commitChange(node, await prepareChange(node, draft), operations, draft.timeMs)
}

/**
 * Records a change that cannot be part of a transaction, such as a membership change. The change is
 * already active, so a failure to record it is only logged, and does not fail the request.
 */
export async function recordAfterwards(
  { node, log }: { readonly node: Node; readonly log: Logger },
  draft: ChangeDraft,
): Promise<void> {
  try {
    await recordChange(node, draft)
  } catch (error) {
    const { origin, objects } = draft
    log.warn(
      { origin, objects },
      `a change was made, but could not be recorded in the history: ${messageOf(error)}`,
    )
  }
}

/**
 * Does the slow first half of `recordChange`. It compresses the objects, and stores the parts of a
 * large change. A caller that blocks other writes can call this first, and block them only for
 * `commitChange`.
 * @throws WriteFailed
 */
export async function prepareChange(node: Node, draft: ChangeDraft): Promise<PreparedChange> {
  const { origin, objects, summary, timeMs = clusterClock.ms(), ...flags } = draft
  // `outlineOf` gives what a list of changes shows: a summary, counts, and the first few objects.
  const change = { ...origin, ...outlineOf(objects), ...(summary && { summary }), ...flags }
  const compressedParts = await finishInTurns(compressParts(objects))
  const parts = { id: randomBytes(8).toString('hex'), count: compressedParts.length }

  const entryBytes = Buffer.byteLength(JSON.stringify(change)) + OVERHEAD_BYTES
  const bytes = compressedParts.reduce((sum, part) => sum + part.length, entryBytes)

  const writes = compressedParts.map((part, partNumber) =>
    PARTS.set(`${parts.id}/${partNumber}`, part),
  )
  if (writes.length <= 1) return { change, parts, bytes, operations: writes }

  // Several parts are stored ahead, one per log entry. An `UNCOMMITTED_PARTS` record lists these
  // parts until the change is committed. If the commit never happens, that record lets the leader
  // find and delete them.
  await commit(node, [UNCOMMITTED_PARTS.set(parts.id, { timeMs, count: parts.count })])
  for (const write of writes) await commit(node, [write])
  return { change, parts, bytes, operations: [UNCOMMITTED_PARTS.delete(parts.id)] }
}

/**
 * Does the second half of `recordChange`: it numbers the change and commits it with the operations.
 */
export async function commitChange(
  node: Node,
  { change, parts, bytes, operations: partOperations }: PreparedChange,
  operations: readonly Operation[],
  nowMs = clusterClock.ms(),
): Promise<number | null> {
  // The history has two lists (lanes), so that the many changes by programs never push the changes
  // by people out of the history.
  const laneName = change.automatic ? 'programs' : 'people'
  for (;;) {
    // The head is the record that holds the last change's number and the end of each lane.
    const { head, index } = await readHead(node)
    const changeNumber = head.last + 1
    const timeMs = Math.max(head.timeMs, nowMs)
    const lane = head[laneName]
    const extendedLane = { ...lane, next: lane.next + 1, bytes: lane.bytes + bytes }
    const numbered = { number: changeNumber, time: new Date(timeMs).toISOString(), ...change }

    const extendedHead = { ...head, last: changeNumber, timeMs, [laneName]: extendedLane }
    const entry = ENTRIES.set(`${laneName}/${lane.next}`, { change: numbered, parts, bytes })
    const records = [...partOperations, entry, HEAD.set('', extendedHead, { ifIndex: index })]
    const outcome = await execute(node, {
      kind: 'transaction',
      operations: [...operations, ...records],
    })
    // The outcome `rows` means that the transaction has succeeded.
    if (outcome.kind === 'rows') return changeNumber
    // The transaction has failed. If one of the caller's conditions is the cause, give up.
    // Otherwise another change has taken this change number, so try again with the next one.
    if (outcome.failures.some(({ operationIndex }) => operationIndex < operations.length))
      return null
  }
}

/**
 * Splits the objects into parts, and compresses each part as a JSON array. Each `yield` reports the
 * cost of the last step, and lets `finishInTurns` pause so that the agent can serve other requests.
 */
function* compressParts(objects: readonly RecordedObject[]): Work<Buffer[]> {
  const parts: Buffer[] = []
  let texts: string[] = []
  let bytes = 0
  for (const [position, object] of objects.entries()) {
    const text = JSON.stringify(object)
    texts.push(text)
    bytes += text.length
    yield 0.1
    if (bytes < PART_BYTES_MAX && position < objects.length - 1) continue
    parts.push(deflateRawSync(`[${texts.join(',')}]`))
    yield bytes / 1024
    texts = []
    bytes = 0
  }
  return parts
}
