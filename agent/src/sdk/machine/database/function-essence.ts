/**
 * Tells what the author of a function has written from what the bundler has made of it. When other code gets a variable of the
 * same name, the bundler turns `row` into `row2`, and `{ row }` into `{ row: row2 }`. Stored fingerprints depend on the essence,
 * so its rules never change.
 */
import type { AnyNode, Node, TemplateLiteral } from 'acorn'
import { parseFunction, type Variable } from './function-variables.ts'
import { essenceOfSql } from './sql-essence.ts'

/** These fields of a syntax tree say only how the code is written. */
const SPELLING = new Set(['start', 'end', 'raw', 'shorthand'])
const STATEMENT_START =
  /^(?:alter|analyze|begin|create|delete|drop|insert|pragma|reindex|replace|select|update|with) /i
/** `respellingsOf` tries these endings on at most `RESPELLED_MAX` variables. */
const ENDINGS = ['', '2', '3']
const RESPELLED_MAX = 5

/** The essence is the syntax tree as text, with numbers in the place of variables. */
export function essenceOfFunction(source: string): { essence: string; outerNames: string[] } {
  const parsed = parseFunction(source)
  if (parsed === null) return { essence: source, outerNames: [] }
  const labels = new Map<Node, string>()
  for (const [number, { isOuter, identifiers }] of parsed.variables.entries())
    for (const node of identifiers) labels.set(node, `${isOuter ? 'outer' : 'own'} ${number}`)
  const essence = JSON.stringify(parsed.tree, (_, value) =>
    typeof value?.type === 'string' ? (labels.get(value) ?? essenceOfNode(value)) : value,
  )
  const outerNames = parsed.variables.filter(({ isOuter }) => isOuter).map(({ name }) => name)
  return { essence, outerNames }
}

function essenceOfNode(node: AnyNode): unknown[] {
  if (node.type === 'Literal') return [node.type, typeof node.value, String(node.value)]
  if (node.type === 'TemplateLiteral') return [node.type, essenceOfTemplate(node), node.expressions]
  // A later parser may have further fields, which are empty for today's syntax.
  return Object.entries(node)
    .filter(([field, value]) => !SPELLING.has(field) && value && value.length !== 0)
    .sort(([a], [b]) => (a < b ? -1 : 1))
}

/** The layout and the comments of SQL do not count, nor the indentation of other text. */
function essenceOfTemplate({ quasis }: TemplateLiteral): string {
  const text = quasis.map(({ value }) => value.cooked ?? value.raw).join('\0')
  const sql = essenceOfSql(text)
  if (STATEMENT_START.test(sql)) return sql
  return text.replace(/\s+/g, space => (space.includes('\n') ? ' ' : space))
}

/** Whether the bundler can have derived both names from the same name. */
export function mayBeSameName(a: string, b: string): boolean {
  return originsOf(a).some(origin => originsOf(b).includes(origin))
}

/** The bundler counts from 2. A number above 99 is taken for the author's, as in `sha256`. */
function originsOf(name: string): string[] {
  return [name, name.replace(/[2-9]$/, ''), name.replace(/[1-9]\d$/, '')]
}

/**
 * The texts that other bundles are likely to have for this function.
 * @param matters gets the text with another name for one variable. If it returns false, that variable keeps its name
 */
export function respellingsOf(source: string, matters: (other: string) => boolean): string[] {
  const { variables = [], offset = 0 } = parseFunction(source) ?? {}
  const spelled = (names: Names): string => withNames(source, offset, names)
  // The bundler escapes letters outside ASCII.
  const written = ({ name, identifiers: [first] }: Variable): string =>
    first ? source.slice(first.start - offset, first.end - offset) : name
  const relevant = variables.filter(each => matters(spelled([[each, `${written(each)}2`]])))
  let choices: Names[] = [[]]
  for (const variable of relevant.slice(0, RESPELLED_MAX)) {
    const stem = written(variable).replace(/[2-9]$/, '')
    const names = [...new Set([written(variable), ...ENDINGS.map(ending => stem + ending)])]
    choices = choices.flatMap(choice => names.map((name): Names => [...choice, [variable, name]]))
  }
  return choices.map(spelled)
}

type Names = readonly (readonly [Variable, string])[]

function withNames(source: string, offset: number, names: Names): string {
  const edits = names.flatMap(([{ identifiers }, name]) => identifiers.map(at => ({ ...at, name })))
  let text = ''
  let done = 0
  for (const { start, end, name } of edits.sort((a, b) => a.start - b.start)) {
    text += source.slice(done, start - offset) + name
    done = end - offset
  }
  return text + source.slice(done)
}
