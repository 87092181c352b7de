import { DecodeError } from '../../../../src/lib/pure/bytes.ts'
import { finish } from '../../../../src/lib/pure/work.ts'
import type { CommittedEntry, Result } from '../../../../src/sdk/engine/state-machine.ts'
import {
  decodeCommand,
  type Expiry,
  type KvCommand,
  type Session,
} from '../../../../src/store/api/kv/command.ts'
import {
  encodeOutcome,
  type FailureReason,
  type Operation,
  type OperationFailure,
  type ResultRow,
  type Verb,
} from '../../../../src/store/api/kv/transaction.ts'
import type { Model } from '../state-machine.contract.ts'

/** A row of the model. Bytes are hexadecimal text. */
export interface ModelRow {
  readonly value: string
  readonly createIndex: number
  readonly modifyIndex: number
  readonly lockIndex: number
  readonly flags: bigint
  readonly session: string
  readonly ttlMs: number
  readonly contentType: string
}

interface State {
  rows: Map<string, ModelRow>
  sessions: Map<string, Session>
  /** lock delays: key → index of the entry that began the delay */
  delays: Map<string, number>
}

const NEW = { lockIndex: 0, flags: 0n, session: '', ttlMs: 0, contentType: '' }
const DONE: Result = { kind: 'done', value: null }

/**
 * The commands of the key-value state machine, executed on maps. A transaction runs on a copy,
 * which replaces the state if no operation failed.
 */
export class KvModel implements Model {
  #state: State = { rows: new Map(), sessions: new Map(), delays: new Map() }

  apply({ position, command }: CommittedEntry): Result {
    if (command === null) return DONE
    try {
      return this.#run(decodeCommand(command), position.index)
    } catch (error) {
      if (error instanceof DecodeError) return { kind: 'rejected', code: 'UNDECODABLE' }
      throw error
    }
  }

  dump(): unknown {
    const { rows, sessions, delays } = this.#state
    const sorted = <T>(map: Map<string, T>): [string, T][] =>
      [...map].sort(([a], [b]) => (a < b ? -1 : 1))
    return { rows: sorted(rows), sessions: sorted(sessions), delays: sorted(delays) }
  }

  #run(command: KvCommand, index: number): Result {
    const { rows, sessions } = this.#state
    switch (command.kind) {
      case 'set':
        for (const { key, value } of command.pairs) {
          const old = rows.get(hex(key))
          const kept = { lockIndex: old?.lockIndex ?? 0, session: old?.session ?? '' }
          const createIndex = old?.createIndex ?? index
          rows.set(hex(key), {
            ...NEW,
            ...kept,
            value: hex(value),
            createIndex,
            modifyIndex: index,
          })
        }
        return DONE
      case 'delete':
        rows.delete(hex(command.key))
        return DONE
      case 'transaction':
        return this.#transaction(command.operations, index)
      case 'create-session': {
        const { session } = command
        if (!sessions.has(session.id)) {
          sessions.set(session.id, { ...session, createIndex: index, renewIndex: index })
        }
        return DONE
      }
      case 'renew-session': {
        const session = sessions.get(command.id)
        if (session === undefined) return failed([{ operationIndex: 0, reason: 'no-session' }])
        sessions.set(command.id, { ...session, renewIndex: index })
        return DONE
      }
      case 'destroy-session':
        this.#end(command.id, index)
        return DONE
      case 'expire':
        for (const expiry of command.expiries) this.#expire(expiry, index)
        return DONE
      case 'keep-versions':
      case 'trim-versions':
      case 'roll-back':
        throw new Error('versions of keys have a model of their own')
    }
  }

  #transaction(operations: readonly Operation[], index: number): Result {
    const copy: State = { ...this.#state, rows: new Map(this.#state.rows) }
    const returned: ResultRow[] = []
    const failures: OperationFailure[] = []
    for (const [operationIndex, operation] of operations.entries()) {
      const answer = runOperation(copy, operation, index)
      if (typeof answer === 'string') failures.push({ operationIndex, reason: answer })
      else returned.push(...answer.map(key => resultRow(copy, key, operation.verb)))
    }
    if (failures.length > 0) return failed(failures)
    this.#state = copy
    return { kind: 'done', value: finish(encodeOutcome({ kind: 'rows', rows: returned })) }
  }

  #end(id: string, index: number): void {
    const { rows, sessions, delays } = this.#state
    const session = sessions.get(id)
    if (session === undefined) return
    for (const [key, row] of [...rows]) {
      if (row.session !== id) continue
      if (session.behavior === 'delete') rows.delete(key)
      else rows.set(key, { ...row, session: '', modifyIndex: index })
      if (session.lockDelayMs > 0) delays.set(key, index)
    }
    sessions.delete(id)
  }

  #expire({ kind, id, index: expected }: Expiry, index: number): void {
    const { rows, sessions, delays } = this.#state
    const name = Buffer.from(id).toString('latin1')
    if (kind === 'session') {
      if (sessions.get(name)?.renewIndex === expected) this.#end(name, index)
    } else if (kind === 'lock-delay') {
      if (delays.get(hex(id)) === expected) delays.delete(hex(id))
    } else {
      const row = rows.get(hex(id))
      if (row !== undefined && row.ttlMs > 0 && row.modifyIndex === expected) rows.delete(hex(id))
    }
  }
}

interface Context {
  readonly state: State
  readonly operation: Operation
  readonly key: string
  readonly row: ModelRow | undefined
  /** keys with this prefix */
  readonly withPrefix: readonly string[]
  readonly write: (session: string, lockIndex?: number) => string[]
}

/** Returns the keys of the rows that an operation returns, or why it fails. */
type Run = (context: Context) => readonly string[] | FailureReason

const OPERATIONS: Readonly<Record<Verb, Run>> = {
  set: ({ row, write }) => write(row?.session ?? ''),
  cas: ({ row, operation, write }) =>
    (row?.modifyIndex ?? 0) === operation.index ? write(row?.session ?? '') : 'stale-index',
  lock: ({ state, row, operation, key, write }) => {
    if (!state.sessions.has(operation.session)) return 'no-session'
    if (row?.session === operation.session) return write(operation.session)
    if (row !== undefined && row.session !== '') return 'locked'
    return state.delays.has(key)
      ? 'lock-delay'
      : write(operation.session, (row?.lockIndex ?? 0) + 1)
  },
  unlock: ({ row, operation, write }) =>
    row !== undefined && row.session !== '' && row.session === operation.session
      ? write('')
      : 'not-locked',
  delete: ({ state, key }) => remove(state, [key]),
  'delete-tree': ({ state, withPrefix }) => remove(state, withPrefix),
  'delete-cas': ({ state, row, operation, key }) =>
    row === undefined || row.modifyIndex === operation.index ? remove(state, [key]) : 'stale-index',
  'get-tree': ({ withPrefix }) => withPrefix,
  'get-or-empty': ({ row, key }) => (row === undefined ? [] : [key]),
  'check-not-exists': ({ row }) => (row === undefined ? [] : 'key-exists'),
  get: ({ row, key }) => (row === undefined ? 'no-key' : [key]),
  'check-index': ({ row, operation, key }) =>
    row === undefined ? 'no-key' : row.modifyIndex === operation.index ? [key] : 'stale-index',
  'check-session': ({ row, operation, key }) =>
    row === undefined ? 'no-key' : row.session === operation.session ? [key] : 'other-session',
}

function runOperation(
  state: State,
  operation: Operation,
  index: number,
): readonly string[] | FailureReason {
  const { rows } = state
  const key = hex(operation.key)
  const row = rows.get(key)
  const write = (session: string, lockIndex = row?.lockIndex ?? 0): string[] => {
    const next = written(operation, row, index, { session, lockIndex })
    if (row === undefined || operation.verb === 'unlock' || !sameContent(row, next))
      rows.set(key, next)
    return [key]
  }
  const withPrefix = [...rows.keys()].filter(one => one.startsWith(key)).sort()
  return OPERATIONS[operation.verb]({ state, operation, key, row, withPrefix, write })
}

function written(
  operation: Operation,
  row: ModelRow | undefined,
  index: number,
  lock: Pick<ModelRow, 'session' | 'lockIndex'>,
): ModelRow {
  const { value, flags, ttlMs, contentType } = operation
  const createIndex = row?.createIndex ?? index
  return { value: hex(value), createIndex, modifyIndex: index, flags, ttlMs, contentType, ...lock }
}

/** Writing the same content changes nothing, unless it renews a lifetime. */
function sameContent(row: ModelRow, next: ModelRow): boolean {
  const show = (one: ModelRow): string =>
    [one.value, one.flags, one.session, one.contentType].join('|')
  return row.ttlMs === 0 && next.ttlMs === 0 && show(row) === show(next)
}

function remove({ rows }: State, keys: readonly string[]): [] {
  for (const key of keys) rows.delete(key)
  return []
}

function resultRow({ rows }: State, key: string, verb: string): ResultRow {
  const row = rows.get(key)
  if (row === undefined) throw new Error(`the returned key ${key} does not exist`)
  const { ttlMs: _, contentType: __, value, ...rest } = row
  const bytes = Buffer.from(value, 'hex')
  return { ...rest, key: Buffer.from(key, 'hex'), value: verb.startsWith('get') ? bytes : null }
}

function failed(failures: readonly OperationFailure[]): Result {
  return { kind: 'done', value: finish(encodeOutcome({ kind: 'failures', failures })) }
}

export function hex(value: Uint8Array): string {
  return Buffer.from(value).toString('hex')
}
