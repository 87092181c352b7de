/** Finds the timers and calls of `fetch` in the source of a command, which a deployment may have no sample for. */
import type { CallExpression } from 'acorn'
import { simple } from 'acorn-walk'
import { parseFunction } from '../../../sdk/machine/database/function-variables.ts'
import type { Effect } from '../../../sdk/machine/effects.ts'

/** The bundler may add a number to a name that is imported from `node:timers`. */
const TIMER_NAME = /^set(?:Timeout|Interval|Immediate)\d*$/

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
