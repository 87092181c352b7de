/** Builds the statements of model/rules/directives.ts. values.ts explains their arguments. */

import { COMPILED_LINK } from '../../../nginx/config/includes.ts'
import type {
  Comment,
  Definition,
  Directive,
  Rows,
  Slot,
  SlotKey,
  Statement,
  Statements,
} from '../../model/rules/directives.ts'
import { type Argument, type Checked, type CheckedList, verbatim } from './values.ts'

export type { Directive, Statement, Statements }

type Arguments = readonly Argument[]

/** Which requests a location gets. */
export type LocationMatch =
  | { readonly exact: string }
  | { readonly prefix: string }
  | { readonly regex: string; readonly ignoreCase?: boolean }
  /** with its `@` */
  | { readonly named: string }

export const BLANK_LINE: Comment = { type: 'comment', lines: [] }

export function directive<const List extends Arguments>(
  name: string,
  ...args: CheckedList<List>
): Directive {
  return build(name, args)
}

export function block<const List extends Arguments>(
  name: string,
  args: CheckedList<List>,
  statements: Statements,
): Directive {
  return build(name, args, statements)
}

export function location(match: LocationMatch, statements: Statements): Directive {
  return block('location', wordsOf(match).map(verbatim), statements)
}

/** @param condition without the parentheses */
export function ifBlock<const List extends Arguments>(
  condition: CheckedList<List>,
  statements: Statements,
): Directive {
  return block<List>('if', condition, statements)
}

/** @param name of the variable, without `$` */
export function set<const Given extends Argument>(name: string, value: Checked<Given>): Directive {
  return build('set', [`$${name}`, value])
}

/** @param name of the variable, without `$` */
export function jsVar<const Given extends Argument>(
  name: string,
  value?: Checked<Given>,
): Directive {
  return build('js_var', value === undefined ? [`$${name}`] : [`$${name}`, value])
}

/** @param name of the variable that it defines, without `$` */
export function map<const Given extends Argument>(
  subject: Checked<Given>,
  name: string,
  entries: Statements,
): Directive {
  return build('map', [subject, `$${name}`], entries)
}

/** A line of a `map`. nginx expands variables in its value. */
export function entry<const Given extends Argument>(key: string, value: Checked<Given>): Directive {
  return build(key, [value])
}

/** In a `map`: nginx computes the variable at each use. */
export const VOLATILE = directive('volatile')

export function include(path: string): Directive {
  return build('include', [path])
}

/** Includes lines that many sites have. The generation gets the file if some site does. */
export function sharedFile(name: string, statements: Statements): Directive {
  return {
    ...include(`${COMPILED_LINK}/${name}`),
    definitions: [{ name, statements, isFile: true }],
  }
}

/**
 * For a file that may be large. certbot parses each file that it finds, which is slow, and may rewrite it. It takes the
 * quotes for a part of the path, and so finds none.
 */
export function quotedInclude(path: string): Directive {
  return { ...include(path), isQuoted: true }
}

/** Lines of a `geo` or a `split_clients`, in which nginx expands no variables, or of a `map` without users' text. */
export function rows(pairs: Rows['pairs'], perLine = 1): Rows {
  return { type: 'rows', pairs, perLine }
}

export function comment(...lines: readonly string[]): Comment {
  return { type: 'comment', lines }
}

export function slot(key: SlotKey): Slot {
  return { type: 'slot', key }
}

export function when<Item>(condition: unknown, ...items: readonly Item[]): readonly Item[] {
  return condition ? items : []
}

/** Whether there is a directive of this name, at any depth. */
export function contains(statements: Statements, name: string): boolean {
  return statements.some(
    each => each.type === 'directive' && (each.name === name || contains(each.block ?? [], name)),
  )
}

/** What these statements need at http level, by name. Each comes after those that it needs itself. */
export function definitionsOf(
  statements: Statements,
  found = new Map<string, Definition>(),
): Map<string, Definition> {
  for (const statement of statements) {
    if (statement.type !== 'directive') continue
    if (statement.definitions) addDefinitions(statement.definitions, found)
    if (statement.block) definitionsOf(statement.block, found)
  }
  return found
}

function addDefinitions(definitions: readonly Definition[], found: Map<string, Definition>): void {
  for (const definition of definitions) {
    if (found.has(definition.name)) continue
    definitionsOf(definition.statements, found)
    found.set(definition.name, definition)
  }
}

export function statementsOf(definitions: ReadonlyMap<string, Definition>): Statements {
  return [...definitions.values()].flatMap(({ statements, isFile }) => (isFile ? [] : statements))
}

function build(name: string, given: Arguments, block?: Statements): Directive {
  const args: string[] = []
  let definitions: Definition[] | undefined
  for (const each of given) {
    args.push(typeof each === 'object' ? each.source : String(each))
    if (typeof each === 'object' && each.definitions?.length)
      definitions = [...(definitions ?? []), ...each.definitions]
  }
  return { type: 'directive', name, args, block, definitions }
}

function wordsOf(match: LocationMatch): string[] {
  if ('exact' in match) return ['=', match.exact]
  if ('regex' in match) return [match.ignoreCase ? '~*' : '~', match.regex]
  return ['prefix' in match ? match.prefix : match.named]
}

/** An `if` block that ends the request with this status. */
export function returnIf<const List extends Arguments>(
  status: number,
  ...condition: CheckedList<List>
): Directive {
  return build('if', condition, [directive('return', status)])
}
