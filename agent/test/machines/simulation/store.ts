/** Models what the product's `Writer` needs of a node: it takes the transactions on a state machine's records to the model of the log. */

import { finish } from '../../../src/lib/pure/work.ts'
import type { Current, Head } from '../../../src/machines/agent/records.ts'
import { decodeCommand } from '../../../src/store/api/kv/command.ts'
import {
  encodeOutcome,
  type KvOutcome,
  type Operation,
} from '../../../src/store/api/kv/transaction.ts'
import type { WriteOutcome } from '../../../src/store/api/node-api.ts'
import type { Data } from './database.ts'
import type { Log, Member, Stored } from './log.ts'

const LEADER_WAIT_MS = 5_000

/** The bytes of a batch are its place in this list. */
const batches: Data[] = []

export function forgetBatches(): void {
  batches.length = 0
}

export function bytesOfBatch(data: Data): Uint8Array {
  return Buffer.from(String(batches.push(data) - 1))
}

export function currentOf({ deployment, sequence, headIndex }: Stored): Current {
  const head = { deployment, sequence, commands: 0, weight: 0, ms: 0 }
  return { deployment: { id: deployment, isPlain: false }, head, headIndex } as Current
}

export async function propose(
  log: Log,
  member: Member,
  command: Uint8Array,
): Promise<WriteOutcome> {
  const { operations } = decodeCommand(command) as { operations: readonly Operation[] }
  if (member.leader === null) await log.until(() => member.leader !== null, LEADER_WAIT_MS)
  const outcome = await log.propose(member, last => changeOf(operations, last))
  if (outcome === 'unknown') return { kind: outcome }
  if (outcome === 'not-leader') return { kind: outcome, leader: member.leader } as WriteOutcome
  const result = { kind: 'done', value: finish(encodeOutcome(kvOutcomeOf(outcome, operations))) }
  return { kind: 'applied', result } as WriteOutcome
}

/** The first operation is on the head, and the second has the batch. */
function changeOf([head, batch]: readonly Operation[], last: Stored): Partial<Stored> | null {
  if (head.verb !== 'set' && head.index !== last.headIndex) return null
  if (batch === undefined) return {}
  const { sequence }: Head = JSON.parse(Buffer.from(head.value).toString())
  return { sequence, data: batches[Number(Buffer.from(batch.value).toString())] }
}

function kvOutcomeOf(index: number | 'mismatch', [{ key }]: readonly Operation[]): KvOutcome {
  if (index === 'mismatch')
    return { kind: 'failures', failures: [{ operationIndex: 0, reason: 'stale-index' }] }
  const indexes = { createIndex: 1, modifyIndex: index, lockIndex: 0 }
  return { kind: 'rows', rows: [{ key, value: null, flags: 0n, session: '', ...indexes }] }
}
