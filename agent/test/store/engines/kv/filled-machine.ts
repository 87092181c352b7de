import { createHash } from 'node:crypto'
import { Prng } from '../../../../src/lib/pure/prng.ts'
import type { CommittedEntry } from '../../../../src/sdk/engine/state-machine.ts'
import { encodeCommand, type KvCommand } from '../../../../src/store/api/kv/command.ts'
import { operation } from '../../../../src/store/api/kv/transaction.ts'
import type { KvStateMachine } from '../../../../src/store/engines/kv/kv-state-machine.ts'
import { entry } from '../entries.ts'
import { text } from './kv-subject.ts'

const MISSING_KEYS = 50
const LONG_VALUE = 'y'.repeat(9000)

/**
 * Entries that fill all tables: values of all sizes, idempotency records, locks, sessions, lock
 * delays, tombstones.
 */
export function fillingEntries(keys: number, seed: number): CommittedEntry[] {
  const prng = new Prng(seed)
  const commands: KvCommand[] = []
  const name = (at: number) => text(`service/${at % 7}/key-${at}`)
  for (let at = 0; at < keys; at++) {
    const value = at % 97 === 0 ? LONG_VALUE : `value ${at} ${'x'.repeat(prng.between(0, 120))}`
    commands.push({ kind: 'set', pairs: [{ key: name(at), value: text(value) }] })
    if (at % 5 === 0) commands.push({ kind: 'delete', key: name(prng.between(0, at)) })
    if (at % 50 === 0) commands.push(...session(at, name(at)))
  }
  return commands.map((command, at) => {
    const bytes = encodeCommand(command)
    const requestHash = createHash('sha256').update(bytes).digest()
    const idempotency = at % 3 === 0 ? { key: `request-${at}`, requestHash } : null
    return { ...entry(at + 1, 1, bytes), idempotency }
  })
}

/** A session that holds a lock, or that has ended and left a lock delay. */
function session(at: number, key: Uint8Array): KvCommand[] {
  const id = `00000000-0000-4000-8000-${String(at).padStart(12, '0')}`
  const common = { id, name: `session ${at}`, node: 'node0', ttlMs: 10_000, lockDelayMs: 1_000 }
  const locked = operation('lock', key, {
    value: text('held'),
    session: id,
    flags: 2n ** 40n,
    ttlMs: 5_000,
    contentType: 'text/plain',
  })
  const made: KvCommand[] = [
    { kind: 'create-session', session: { ...common, behavior: 'release' } },
    { kind: 'transaction', operations: [locked] },
  ]
  return at % 100 === 0 ? made : [...made, { kind: 'destroy-session', id }]
}

/**
 * Hash of the answers to all kinds of queries, including keys that do not exist, and of the applied
 * position.
 */
export function digestOfAllQueries(machine: KvStateMachine, keys: number): string {
  const hash = createHash('sha256')
  const add = (value: unknown) => hash.update(JSON.stringify(value, toJson))
  const ask = (query: Parameters<KvStateMachine['query']>[0]) => add(machine.query(query))
  add(machine.applied())
  for (let at = 0; at < keys + MISSING_KEYS; at++) {
    const key = text(`service/${at % 7}/key-${at}`)
    ask({ kind: 'get', key })
    if (at % 40 === 0) ask({ kind: 'rows', scope: { kind: 'key', bytes: key } })
  }
  for (const prefix of ['', 'service/', 'service/3/', 'service/3/key-1', 'nothing']) {
    ask({ kind: 'rows', scope: { kind: 'prefix', bytes: text(prefix) } })
    ask({ kind: 'keys', prefix: text(prefix), separator: text('/') })
  }
  ask({ kind: 'sessions', id: null })
  ask({ kind: 'lifetimes' })
  ask({ kind: 'page', after: text('service/2'), bytesMax: 1_000_000 })
  return hash.digest('hex')
}

/** Makes Buffer and Uint8Array equal. */
function toJson(this: Record<string, unknown>, name: string): unknown {
  const value = this[name]
  if (value instanceof Uint8Array) return Buffer.from(value).toString('base64')
  return typeof value === 'bigint' ? String(value) : value
}
