/** What a deployment says about code that runs, but probably not as its author thinks. */
import type { CallExpression } from 'acorn'
import { simple } from 'acorn-walk'
import { fieldStep, isPlainObject, kindOf } from '../../../sdk/machine/bad-value.ts'
import type { MemoryMachine } from '../../../sdk/machine/contract/api.ts'
import { insidesOf } from '../../../sdk/machine/contract/plain-routes.ts'
import { parseFunction } from '../../../sdk/machine/database/function-variables.ts'
import type { Effect } from '../../../sdk/machine/effects.ts'
import { effectWarning } from '../../shared/effect-problems.ts'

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

/** The bundler may add a number to a name that is imported from `node:timers`. */
const TIMER_NAME = /^set(?:Timeout|Interval|Immediate)\d*$/

/** Finds the timers and calls of `fetch` in the source of a command, which a deployment may have no sample for. */
export function effectsInSource(source: string): Effect[] {
  const parsed = parseFunction(source)
  if (parsed === null) return []
  const own = new Set(parsed.variables.filter(({ isOuter }) => !isOuter).map(({ name }) => name))
  const found: Effect[] = []
  simple(parsed.tree, {
    CallExpression(call) {
      const name = calledName(call)
      if (own.has(name)) return
      if (TIMER_NAME.test(name)) found.push('timer')
      if (name === 'fetch') found.push('network')
    },
  })
  return found
}

/** The name in `name()` or `globalThis.name()`; empty for any other call. */
function calledName({ callee }: CallExpression): string {
  if (callee.type === 'Identifier') return callee.name
  if (callee.type !== 'MemberExpression' || callee.computed) return ''
  const { object, property } = callee
  const isGlobal = object.type === 'Identifier' && object.name === 'globalThis'
  return isGlobal && property.type === 'Identifier' ? property.name : ''
}
