/** Finds the literal names in calls such as `after(1000, 'expire')`. The state machine's process knows whether they exist. */
import type { AnyNode, Program } from 'acorn'
import { simple } from 'acorn-walk'
import { nameOf, stringOf } from './source-syntax.ts'

export function timerNames(program: Program): string[] {
  const calls: { readonly callee: AnyNode; readonly name: string }[] = []
  const parameters = new Set<string | null>()
  const declared = new Set<string | null>()
  simple(program, {
    CallExpression({ callee, arguments: [, second] }) {
      const name = stringOf(second)
      if (nameOf(callee) === 'after' && name !== null) calls.push({ callee, name })
    },
    Function({ id, params }) {
      if (id) declared.add(id.name)
      for (const parameter of params) parameters.add(nameOf(parameter))
    },
    VariableDeclarator: ({ id }) => declared.add(nameOf(id)),
    ImportDeclaration({ specifiers }) {
      for (const { local } of specifiers) declared.add(local.name)
    },
  })
  // Ours comes from a handler's context. Any other function with that name is the author's or a library's.
  const isOurs = (callee: AnyNode): boolean =>
    callee.type === 'MemberExpression'
      ? callee.object.type === 'Identifier' && parameters.has(callee.object.name)
      : !declared.has('after')
  return [...new Set(calls.filter(({ callee }) => isOurs(callee)).map(({ name }) => name))]
}
