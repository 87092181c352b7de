/**
 * A job that one member does for the whole cluster, such as checking servers or renewing certificates.
 *
 * The member that holds the lock `\0jobs/NAME` does the job. Only the leader competes for the lock, because only the
 * leader can write without a further hop. A new leader ends the session of the previous holder and takes over at once.
 *
 * A previous holder that is cut off or paused may go on for a moment. It cannot store anything: each of its
 * transactions begins with a check of the lock. While there is no work there is no session, and nothing is written.
 */

import { randomUUID } from 'node:crypto'
import type { Cancel, Clock } from '../lib/os/clock.ts'
import { messageOf } from '../lib/pure/error-message.ts'
import type { Logger } from '../lib/pure/logger.ts'
import { encodeCommand } from '../store/api/kv/command.ts'
import type { KvAnswer, KvQuery } from '../store/api/kv/query.ts'
import { type KvOutcome, type Operation, operation } from '../store/api/kv/transaction.ts'
import type { NodeApi } from '../store/api/node-api.ts'
import { execute, query } from './records.ts'

const TICK_MS = 250
/** Frees the lock if no member takes it over. */
const SESSION_TTL_MS = 30_000
const RETRY_MS = 2_000

export type JobNode = Pick<NodeApi<KvQuery, KvAnswer>, 'status' | 'query' | 'propose'>

/** The right to do a job. */
export interface JobLease {
  /** Aborted when the lock is lost or the agent stops. */
  readonly signal: AbortSignal
  /** Fencing token: each new holder has a higher one. */
  readonly token: number
  /** Fails a transaction if the lock is lost; for writes that do not go through `write`. */
  readonly guard: Operation
  /**
   * Executes a transaction if this member still holds the lock.
   * @throws if the lock is lost, or if the transaction is not known to be committed
   */
  write(operations: readonly Operation[]): Promise<KvOutcome>
}

export interface ClusterJobOptions {
  readonly name: string
  readonly node: JobNode
  readonly clock: Clock
  readonly logger: Logger
  /** Whether there is work. The leader asks four times a second while the job is not running. */
  readonly isWanted: () => boolean | Promise<boolean>
  /** Does the job. The lock is released when it returns; after an error it is tried again. */
  readonly run: (lease: JobLease) => Promise<void>
}

/** Call it on every member. @returns stops it */
export function startClusterJob(options: ClusterJobOptions): Cancel {
  const { name, node, clock, logger } = options
  let running: { readonly term: number; readonly lost: AbortController } | null = null
  let retryAt = Number.NEGATIVE_INFINITY
  const attempt = async (lost: AbortController): Promise<void> => {
    try {
      if (await options.isWanted()) await runLocked(options, lost)
    } catch (error) {
      retryAt = clock.now() + RETRY_MS
      if (!lost.signal.aborted)
        logger.warn(
          {},
          `the job ${name} failed: ${messageOf(error)}; the leader will start this background job again`,
        )
    }
    lost.abort()
    running = null
  }
  const cancel = clock.every(TICK_MS, () => {
    const { role, term, ready } = node.status()
    if (running !== null) {
      if (role !== 'leader' || term !== running.term) running.lost.abort()
    } else if (role === 'leader' && ready && clock.now() >= retryAt) {
      running = { term, lost: new AbortController() }
      void attempt(running.lost)
    }
  })
  return () => {
    cancel()
    running?.lost.abort()
  }
}

async function runLocked(options: ClusterJobOptions, lost: AbortController): Promise<void> {
  const { name, node, clock } = options
  const id = randomUUID()
  const renew = async (): Promise<void> => {
    const renewed = await execute(node, { kind: 'renew-session', id }).catch(() => null)
    if (renewed?.kind === 'failures') lost.abort()
  }
  const stopRenewing = clock.every(SESSION_TTL_MS / 2, () => void renew())
  try {
    const token = await takeLock(options, id)
    const guard = operation('check-session', lockKey(name), { session: id })
    const write: JobLease['write'] = async operations => {
      const outcome = await execute(node, {
        kind: 'transaction',
        operations: [guard, ...operations],
      })
      if (outcome.kind === 'rows') return { kind: 'rows', rows: outcome.rows.slice(1) }
      if (outcome.failures[0]?.operationIndex === 0) {
        lost.abort()
        throw new Error(
          `this member no longer holds the lock of the job ${name}, so it stops the job; the current leader continues it`,
        )
      }
      const failures = outcome.failures.map(({ operationIndex, reason }) => ({
        operationIndex: operationIndex - 1,
        reason,
      }))
      return { kind: 'failures', failures }
    }
    lost.signal.throwIfAborted()
    await options.run({ signal: lost.signal, token, guard, write })
  } finally {
    stopRenewing()
    // Otherwise the next holder ends the session, or it expires.
    if (node.status().role === 'leader') {
      await node.propose(encodeCommand({ kind: 'destroy-session', id }))
    }
  }
}

/** Creates the session `id` and locks the job with it. @returns the fencing token */
async function takeLock({ name, node }: ClusterJobOptions, id: string): Promise<number> {
  const member = node.status().id
  const times = { ttlMs: SESSION_TTL_MS, lockDelayMs: 0 }
  await execute(node, {
    kind: 'create-session',
    session: { id, name: `raft-nginx ${name}`, node: member, behavior: 'delete', ...times },
  })
  const { row: previous } = await query(node, { kind: 'get', key: lockKey(name) })
  if (previous !== null) await execute(node, { kind: 'destroy-session', id: previous.session })
  const lock = operation('lock', lockKey(name), { session: id, value: Buffer.from(member) })
  const outcome = await execute(node, { kind: 'transaction', operations: [lock] })
  const row = outcome.kind === 'rows' ? outcome.rows[0] : undefined
  if (row === undefined) throw new Error("another member has taken the job's lock")
  return row.modifyIndex
}

function lockKey(name: string): Uint8Array {
  return Buffer.from(`\0jobs/${name}`)
}
