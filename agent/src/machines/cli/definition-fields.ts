/**
 * Finds fields in the source of a state machine's definition. The folder of `assets` is published, so a field or variable with that name
 * elsewhere must not count.
 */
import type { AnyNode, ObjectExpression, Program } from 'acorn'
import { simple } from 'acorn-walk'
import { IMPORT_META, nameOf, stringOf } from './source-syntax.ts'

/** Returns the first argument of each `assets: new URL('./FOLDER', import.meta.url)`. */
export function assetUrls(program: Program): string[] {
  return valuesOf(program, 'assets').flatMap(value => folderOf(value) ?? [])
}

/** Returns each `name` that is a literal. */
export function machineNames(program: Program): string[] {
  return valuesOf(program, 'name').flatMap(value => stringOf(value) ?? [])
}

function valuesOf(program: Program, field: string): (AnyNode | undefined)[] {
  const definitions = new Set<ObjectExpression>()
  const variables = new Map<string, AnyNode>()
  simple(program, {
    CallExpression({ callee, arguments: [first] }) {
      if (nameOf(callee) === 'defineMachine' && first?.type === 'ObjectExpression')
        definitions.add(first)
    },
    ObjectExpression(object) {
      if (fieldOf(object, 'migrations') && fieldOf(object, 'commands')) definitions.add(object)
    },
    VariableDeclarator({ id, init }) {
      if (id.type === 'Identifier' && init) variables.set(id.name, init)
    },
  })
  return [...definitions].map(definition => {
    const value = fieldOf(definition, field)
    return value?.type === 'Identifier' ? variables.get(value.name) : value
  })
}

function fieldOf({ properties }: ObjectExpression, name: string): AnyNode | undefined {
  const found = properties.findLast(property => nameOf(property) === name)
  return found?.type === 'Property' ? found.value : undefined
}

function folderOf(node: AnyNode | undefined): string | null {
  if (node?.type !== 'NewExpression' || nameOf(node.callee) !== 'URL') return null
  const [folder, base] = node.arguments
  const isOfThisFile =
    base?.type === 'MemberExpression' &&
    nameOf(base.object) === IMPORT_META &&
    nameOf(base) === 'url'
  return isOfThisFile ? stringOf(folder) : null
}

/** Finds the literal names in calls such as `after(1000, 'expire')`. The state machine's process knows whether they exist. */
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
