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
