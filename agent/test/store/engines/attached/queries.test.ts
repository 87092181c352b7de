/** Which errors of a query fail only their request, and which stop the node. */
import t from 'tap'
import { ZERO_POSITION } from '../../../../src/raft/types.ts'
import { MachineDamaged, QueryFailed } from '../../../../src/sdk/engine/state-machine.ts'
import type { DurableMachine, MemoryMachine } from '../../../../src/sdk/machine/contract/api.ts'
import { asStateMachine } from '../../../../src/store/engines/attached/load.ts'
import { createStateMachine } from '../../../../src/store/engines/registry.ts'
import { IDENTITY, NONE } from '../entries.ts'

const FAILS = 'fails the request'
const STOPS = 'stops the node'
const IN_MEMORY = { directory: null }

const throws = (value: unknown) => (): never => {
  throw value
}
const withCode = (code: string): Error => Object.assign(new Error(code), { code })
const overflow = (): number => overflow() + 1
const damaged = new MachineDamaged('file', 'a wrong checksum')

async function outcomeOf(query: () => unknown): Promise<string> {
  try {
    return `[${((await query()) as { value: Uint8Array }).value.join()}]`
  } catch (error) {
    return error instanceof QueryFailed ? FAILS : STOPS
  }
}

async function ofMemoryMachine(query: () => unknown): Promise<string> {
  const author = { name: 'own', query, snapshot: () => NONE } as MemoryMachine
  const machine = asStateMachine(author, IN_MEMORY)
  await machine.open(IDENTITY)
  return outcomeOf(() => machine.query(NONE))
}

function ofDurableMachine(method: string, query: () => unknown): Promise<string> {
  const answer = async () => ({ applied: ZERO_POSITION, value: await query() })
  const author = { storage: 'durable', [method]: answer } as unknown as DurableMachine
  return outcomeOf(() => asStateMachine(author, IN_MEMORY).queryInTurns?.(NONE))
}

t.test('only damaged files stop a node', async t => {
  const cases: [string, () => unknown, inMemory: string, durable: string][] = [
    ['an Error', throws(new TypeError('bug')), FAILS, FAILS],
    ['a string', throws('bug'), FAILS, FAILS],
    ['undefined', throws(undefined), FAILS, FAILS],
    ['a stack overflow', overflow, FAILS, FAILS],
    ['a rejection', () => Promise.reject(new Error('bug')), FAILS, FAILS],
    ['a missing file', throws(withCode('ENOENT')), FAILS, FAILS],
    ['wrong SQL', throws(withCode('SQLITE_ERROR')), FAILS, FAILS],
    ['a corrupt database', throws(withCode('SQLITE_CORRUPT')), FAILS, STOPS],
    ['MachineDamaged', throws(damaged), FAILS, STOPS],
    ['MachineDamaged as a cause', throws(new Error('no row', { cause: damaged })), FAILS, STOPS],
    ['text', () => 'text', FAILS, FAILS],
    ['a number', () => 2 ** 31, FAILS, FAILS],
    ['an object', () => ({}), FAILS, FAILS],
    ['a promise of bytes', async () => Uint8Array.of(1), FAILS, '[1]'],
    ['bytes', () => Buffer.of(1, 2), '[1,2]', '[1,2]'],
    ['an ArrayBuffer', () => Uint8Array.of(1).buffer, '[1]', '[1]'],
    ['nothing', () => undefined, '[]', '[]'],
  ]
  for (const [name, query, inMemory, durable] of cases) {
    t.equal(await ofMemoryMachine(query), inMemory, `in memory: ${name}`)
    t.equal(await ofDurableMachine('query', query), durable, `durable: ${name}`)
    t.equal(await ofDurableMachine('queryInTurns', query), durable, `in turns: ${name}`)
  }
})

t.test('level-kv goes on after a query that it cannot decode', async t => {
  const configured = await createStateMachine('level-kv', IN_MEMORY)
  if (configured.kind !== 'other') throw new Error('level-kv has routes of its own')
  const machine = configured.stateMachine
  await machine.open(IDENTITY)
  t.teardown(() => machine.close())
  t.equal(await outcomeOf(() => machine.query(NONE)), FAILS)
})
