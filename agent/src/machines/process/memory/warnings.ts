/** What a deployment says about code that runs, but probably not as its author thinks. */
import { fieldStep, isPlainObject, kindOf } from '../../../sdk/machine/bad-value.ts'
import type { MemoryMachine } from '../../../sdk/machine/contract/api.ts'
import { insidesOf } from '../../../sdk/machine/contract/plain-routes.ts'
import type { Effect } from '../../../sdk/machine/effects.ts'
import { effectWarning } from '../../shared/effect-problems.ts'
import { effectsInSource } from './source-effects.ts'

const SHAPE_WARNINGS_MAX = 10

/** @param seen what its samples have done. The source of the commands shows more, but not what their helpers do */
export function effectWarnings(machine: MemoryMachine, seen: ReadonlySet<Effect>): string[] {
  const commands = insidesOf(machine)?.commands ?? [machine.apply]
  const found = new Set([...seen, ...commands.map(String).flatMap(effectsInSource)])
  return [...found].map(effect => effectWarning('memory', effect))
}

/** Compares the state that a short form has restored with its `state()`. */
export function shapeWarnings(machine: MemoryMachine): string[] {
  const insides = insidesOf(machine)
  if (insides === null) return []
  return [...shapeDifferences(insides.state, insides.initial, 'state')]
    .slice(0, SHAPE_WARNINGS_MAX)
    .map(
      text =>
        `${text}. Only a new top-level field gets its initial value; change others by a command`,
    )
}

function* shapeDifferences(stored: unknown, initial: unknown, path: string): Generator<string> {
  // Null stands for a value of any type that is not there yet.
  if ([stored, initial].some(value => value === null || value === undefined)) return
  if (!isPlainObject(stored) || !isPlainObject(initial)) {
    if (kindOf(stored) !== kindOf(initial))
      yield `the stored ${path} is ${kindOf(stored)}, but state() has ${kindOf(initial)} there`
    return
  }
  for (const [name, value] of Object.entries(initial)) {
    const field = `${path}${fieldStep(name)}`
    if (Object.hasOwn(stored, name)) yield* shapeDifferences(stored[name], value, field)
    // A top-level field is missing only if a command has deleted it.
    else if (path !== 'state' && value !== undefined) yield `the stored state lacks ${field}`
  }
}
