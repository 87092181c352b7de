/** Parses the text of a function, and finds out which of its identifiers mean the same variable. */
import { type AnyNode, type Identifier, type Node, parseExpressionAt } from 'acorn'
import { ancestor } from 'acorn-walk'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'

export interface Variable {
  readonly name: string
  /** The variable is declared outside the function. */
  readonly isOuter: boolean
  readonly identifiers: Identifier[]
}

interface ParsedFunction {
  readonly tree: Node
  /** The positions in the tree are greater by this than those in the text. */
  readonly offset: number
  readonly variables: readonly Variable[]
}

const OUT_OF_CONTEXT = {
  ecmaVersion: 'latest',
  allowImportExportEverywhere: true,
  allowSuperOutsideMethod: true,
  checkPrivateFields: false,
} as const

const PATTERNS = ['ArrayPattern', 'AssignmentPattern', 'ObjectPattern', 'RestElement']
const FUNCTIONS = ['ArrowFunctionExpression', 'FunctionDeclaration', 'FunctionExpression']
const VAR_SCOPES = [...FUNCTIONS, 'StaticBlock']
const LOOPS = ['ForInStatement', 'ForOfStatement', 'ForStatement']
const BLOCK_SCOPES = [...LOOPS, 'BlockStatement', 'StaticBlock', 'SwitchStatement']

/** Returns null for a function without source text, such as a bound one. */
export function parseFunction(source: string): ParsedFunction | null {
  // The text of a method is valid only in an object.
  const tree =
    parsedOrNull(() => parseExpressionAt(`(${source})`, 0, OUT_OF_CONTEXT)) ??
    parsedOrNull(() => parseExpressionAt(`{${source}}`, 0, OUT_OF_CONTEXT))
  return tree === null ? null : { tree, offset: 1, variables: variablesOf(tree) }
}

function variablesOf(tree: Node): Variable[] {
  const uses = new Map<Identifier, readonly Node[]>()
  /** The key null stands for all scopes around the function. */
  const scopes = new Map<Node | null, Map<string, Variable>>()
  const declare = (scope: Node | null, name: string): Variable => {
    const declared = scopes.get(scope) ?? new Map<string, Variable>()
    const variable = declared.get(name) ?? { name, isOuter: scope === null, identifiers: [] }
    scopes.set(scope, declared.set(name, variable))
    return variable
  }
  ancestor(tree, {
    Identifier(node, _, path) {
      uses.set(node, path.slice(0, -1))
    },
    Pattern(node, _, path) {
      if (node.type !== 'Identifier') return
      const parents = path.slice(0, -1) as AnyNode[]
      uses.set(node, parents)
      const scope = scopeDeclaredIn(node, parents)
      if (scope !== undefined) declare(scope, node.name)
    },
  })
  const variables = new Set<Variable>()
  for (const [node, parents] of [...uses].sort(([a], [b]) => a.start - b.start)) {
    const scope = parents.findLast(parent => scopes.get(parent)?.has(node.name))
    const variable = declare(scope ?? null, node.name)
    variable.identifiers.push(node)
    variables.add(variable)
  }
  return [...variables]
}

/** Returns the scope in which this identifier declares a variable, or undefined if it is only assigned to. */
function scopeDeclaredIn(node: Identifier, parents: readonly AnyNode[]): Node | undefined {
  const nearest = (types: readonly string[]) => parents.findLast(({ type }) => types.includes(type))
  const at = parents.findLastIndex(({ type }) => !PATTERNS.includes(type))
  const owner = parents[at]
  const statement = parents[at - 1]
  if (statement?.type === 'VariableDeclaration')
    return nearest(statement.kind === 'var' ? VAR_SCOPES : BLOCK_SCOPES)
  switch (owner?.type) {
    case 'ClassDeclaration':
    case 'FunctionDeclaration':
      return owner.id === node ? nearest(BLOCK_SCOPES) : owner
    case 'ArrowFunctionExpression':
    case 'CatchClause':
    case 'ClassExpression':
    case 'FunctionExpression':
      return owner
    default:
      return undefined
  }
}
