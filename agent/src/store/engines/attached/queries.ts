/** Calls the queries of an engine, and decides which of their errors stop the node: only those of damaged storage. */
import { isAnyArrayBuffer, isPromise } from 'node:util/types'
import { runAsUser } from '../../../lib/os/user-code.ts'
import {
  MachineDamaged,
  QueryFailed,
  type StateMachine,
} from '../../../sdk/engine/state-machine.ts'
import type { MemoryMachine, PlugInAnswer } from '../../../sdk/machine/contract/api.ts'
import type { Caller } from '../../../sdk/machine/contract/caller.ts'
import { withCallersIn } from '../../../sdk/machine/contract/plain-routes.ts'
import { isDamageError } from '../sqlite/error-codes.ts'

type Machine = StateMachine<Uint8Array, PlugInAnswer>

/** An error may be its own cause. */
const CAUSES_MAX = 8

/** @throws QueryFailed for every error, whatever its class or code: this kind has no storage of its own */
export function queryMemoryMachine(
  machine: MemoryMachine,
  query: Uint8Array,
  caller?: () => Caller,
): Uint8Array {
  try {
    return bytesOf(
      runAsUser(() => withCallersIn(machine)?.query(query, caller) ?? machine.query(query)),
    )
  } catch (cause) {
    throw new QueryFailed(cause)
  }
}

/** Returns the same state machine, whose queries throw QueryFailed unless its files are damaged. */
export function withCheckedQueries(machine: Machine): Machine {
  const query = async (bytes: Uint8Array): Promise<PlugInAnswer> => {
    try {
      const answer = await runAsUser(() => machine.queryInTurns?.(bytes) ?? machine.query(bytes))
      if (typeof answer?.applied?.index !== 'number') {
        throw new TypeError('query must return an object with the fields applied and value')
      }
      return { applied: answer.applied, value: bytesOf(answer.value) }
    } catch (error) {
      throw reportsDamage(error) ? error : new QueryFailed(error)
    }
  }
  return new Proxy(machine, {
    get(_, name) {
      if (name === 'query' || name === 'queryInTurns') return query
      // Private fields cannot be reached through a proxy.
      const member: unknown = Reflect.get(machine, name)
      return typeof member === 'function' ? member.bind(machine) : member
    },
  })
}

/** Whether the error, or one of its causes, says that files are damaged. */
function reportsDamage(error: unknown): boolean {
  let cause = error
  for (let depth = 0; depth < CAUSES_MAX && cause instanceof Error; depth++) {
    // A bundled engine has its own copy of the class.
    const isDamage = cause instanceof MachineDamaged || cause.name === 'MachineDamaged'
    if (isDamage || isDamageError(cause)) return true
    cause = cause.cause
  }
  return false
}

/** Checked at run time, because authors write JavaScript too. Nothing counts as no bytes. */
export function bytesOf(value: unknown, method = 'query'): Uint8Array {
  if (value instanceof Uint8Array) return value
  if (value === undefined || value === null) return new Uint8Array(0)
  if (isAnyArrayBuffer(value) || ArrayBuffer.isView(value) || Array.isArray(value)) {
    return new Uint8Array(value as ArrayLike<number>)
  }
  // Its rejection would be a second error.
  if (isPromise(value)) value.catch(() => {})
  const found = isPromise(value) ? 'a promise; it must not be async' : typeof value
  throw new TypeError(`${method} must return bytes, but returned ${found}`)
}
