import { pathToFileURL } from 'node:url'
import type { StateMachine } from '../../../sdk/engine/state-machine.ts'
import type {
  DurableMachine,
  MemoryMachine,
  PlugInAnswer,
  PlugInPlace,
} from '../../../sdk/machine/contract/api.ts'
import { DATABASE_DEFINITION } from '../../../sdk/machine/contract/plain-routes.ts'
import { MemoryMachineAdapter } from './memory-machine-adapter.ts'
import { withCheckedQueries } from './queries.ts'
import { isShortForm, newInstanceOf } from './short-form.ts'

const NAME = /^[a-z0-9-]{1,32}$/
const MEMORY_MACHINE_METHODS = ['apply', 'query', 'snapshot', 'restore'] as const
const DURABLE_MACHINE_METHODS = [
  ...['open', 'apply', 'query', 'durablePosition', 'checkpoint', 'applied'],
  ...['snapshot', 'inspect', 'restore', 'close'],
] as const

/**
 * Imports the file of an engine.
 * @throws Error that tells the operator what to do
 */
export async function importEngine(path: string): Promise<unknown> {
  try {
    return await import(pathToFileURL(path).href)
  } catch (cause) {
    const isTypeScript = /\.[cm]?ts$/.test(path)
    const advice = isTypeScript ? ': compile the TypeScript and name the .js file' : ''
    throw new Error(`machine: the file ${path} cannot be loaded${advice}`, { cause })
  }
}

/**
 * Creates a new instance of the engine or state machine that a file exports, and checks it.
 * @param path of its file, for error messages
 * @throws Error that says what is missing
 */
export function instanceFrom(
  path: string,
  exports: unknown,
  place: PlugInPlace,
): MemoryMachine | DurableMachine {
  if (fieldOf(fieldOf(exports, 'default'), DATABASE_DEFINITION) !== undefined)
    throw new Error(
      `machine: ${path} has migrations; add it to a cluster with keys by "raft-nginx machine deploy"`,
    )
  const create = fieldOf(exports, 'createMachine') ?? shortFormOf(exports)
  if (typeof create !== 'function') {
    throw new Error(
      `machine: ${path} does not export a function createMachine, and has no "export default defineMachine({…})"`,
    )
  }
  const created: unknown = create(place)
  const name = fieldOf(created, 'name')
  if (typeof name !== 'string' || !NAME.test(name)) {
    throw new Error(
      `machine: the state machine of ${path} has the name ${JSON.stringify(name)}; a name has 1 to 32 characters of a-z, 0-9 and "-"`,
    )
  }
  const isMemoryMachine = fieldOf(created, 'storage') === undefined
  const methods: readonly string[] = isMemoryMachine
    ? MEMORY_MACHINE_METHODS
    : DURABLE_MACHINE_METHODS
  const missing = methods.filter(method => typeof fieldOf(created, method) !== 'function')
  const routes = fieldOf(created, 'routes')
  if (routes !== undefined && typeof routes !== 'function') missing.push('routes')
  if (missing.length > 0) {
    throw new Error(
      `machine: the state machine ${name} of ${path} lacks the method ${missing.join(', ')}`,
    )
  }
  return created as MemoryMachine | DurableMachine
}

/** Wraps an engine that is in memory, so that the node can use it like one with files. */
export function asStateMachine(
  attached: MemoryMachine | DurableMachine,
  place: PlugInPlace,
): StateMachine<Uint8Array, PlugInAnswer> {
  return 'storage' in attached
    ? withCheckedQueries(attached)
    : new MemoryMachineAdapter(attached, place)
}

/** The function that creates instances of `export default defineMachine(…)`. */
function shortFormOf(exports: unknown): unknown {
  const exported = fieldOf(exports, 'default')
  // Of a module that was compiled to CommonJS, the default export is the object with all exports.
  const shortForm = [exported, fieldOf(exported, 'default')].find(isShortForm)
  return shortForm && (() => newInstanceOf(shortForm))
}

function fieldOf(value: unknown, name: string | symbol): unknown {
  if (typeof value !== 'object' || value === null) return undefined
  return (value as Record<string | symbol, unknown>)[name]
}
