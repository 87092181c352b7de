/**
 * The arguments of generated directives. nginx expands `$name` in some arguments, and has no escape for `$`. So only a string
 * that is written out in the source is an argument by itself. Any other string must say what it is, or it is a type error:
 *
 *     text(header)                  nginx expands variables here, and this text must arrive as it is
 *     template`$host${path}`        the same for the interpolated strings, between our own variables
 *     verbatim(directory)           nginx expands nothing here, or each `$` in it is ours
 *
 * None of them adds quotes: print.ts does.
 */
import type { Definition, Statements } from '../../model/rules/directives.ts'

export interface Value {
  /** as nginx is to read it */
  readonly source: string
  readonly definitions?: readonly Definition[]
}

export type Argument = string | number | Value

/** `never` for a string that is only known at run time. */
export type Checked<Given> = Given extends string
  ? Record<never, never> extends Record<Given, 0>
    ? never
    : Given
  : Given

export type CheckedList<List> = List & { readonly [At in keyof List]: Checked<List[At]> }

/** A `geo` expands no variables, so it can hold a dollar sign. */
const DOLLAR: Definition = {
  name: 'rn_dollar',
  statements: [
    {
      type: 'directive',
      name: 'geo',
      args: ['$rn_dollar'],
      block: [{ type: 'directive', name: 'default', args: ['$'] }],
    },
  ],
}
const FINAL_VARIABLE = /\$([a-z_]\w*)$/i

export function verbatim(source: string): Value {
  return { source }
}

export function text(given: string): Value {
  if (!given.includes('$')) return { source: given }
  return { source: given.replaceAll('$', () => `\${${DOLLAR.name}}`), definitions: [DOLLAR] }
}

/** @param definition directives at http level that define it; the configuration gets them if it uses the variable */
export function variable(name: string, definition?: Statements): Value {
  const source = `$${name}`
  return definition ? { source, definitions: [{ name, statements: definition }] } : { source }
}

export function template(own: TemplateStringsArray, ...inserted: readonly Argument[]): Value {
  const parts = [verbatim(own[0] ?? '')]
  for (const [at, each] of inserted.entries())
    parts.push(typeof each === 'object' ? each : text(String(each)), verbatim(own[at + 1] ?? ''))
  return concat(parts)
}

/** One argument. A variable at the end of a part does not run into the next part. */
export function concat(parts: readonly Value[]): Value {
  let source = ''
  const definitions: Definition[] = []
  for (const part of parts) {
    if (source.includes('$') && /^\w/.test(part.source))
      source = source.replace(FINAL_VARIABLE, (_, name) => `\${${name}}`)
    source += part.source
    if (part.definitions) definitions.push(...part.definitions)
  }
  return { source, definitions }
}
