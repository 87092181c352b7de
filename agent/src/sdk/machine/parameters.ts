/**
 * Finds out whether a parameter of the author's function has a default value. `length` counts the parameters before the first
 * default, but is the same for `(state, by = 1)` and for a wrapper such as `(state, ...rest)`. Only the source tells these apart.
 *
 * This file is part of every bundle, so it uses the parser of the JavaScript engine: it compiles parts of the source, and runs none.
 */
type AnyFunction = (...values: never[]) => unknown

/** A default value must begin within so many characters of the source. */
const SIGNATURE_CHARS_MAX = 10_000

const knownDefaults = new WeakMap<AnyFunction, boolean>()

/**
 * Whether the parameter at `position`, counted from 0, is the first with a default value. `{}` counts as none: a handler gets that anyway.
 * False for a bound function or a proxy, which has no source: it may be a wrapper that needs `{}`.
 */
export function hasDefault(handler: AnyFunction, position: number): boolean {
  if (handler.length !== position) return false
  const found = knownDefaults.get(handler) ?? declaresDefault(handler)
  knownDefaults.set(handler, found)
  return found
}

function declaresDefault(handler: AnyFunction): boolean {
  const source = Function.prototype.toString.call(handler).slice(0, SIGNATURE_CHARS_MAX)
  const head = textsBefore('(', source).find(isFunctionHead)
  if (head === undefined) return false
  const rest = source.slice(head.length + 1)
  // Only the `=` of a parameter gives a valid list. The line break ends a comment.
  const beforeDefault = textsBefore('=', rest).find(
    parameters => compiledOrNull(`${parameters}\n= 0`, '')?.length === handler.length,
  )
  if (beforeDefault === undefined) return false
  const fromDefault = rest.slice(beforeDefault.length + 1).trimStart()
  return !fromDefault.startsWith('{}')
}

/** Whether the parameters of an arrow function, a function or a method can follow this text. */
function isFunctionHead(text: string): boolean {
  const forms = [`(${text}() {})`, `(class { ${text}() {} })`]
  return text === '' || forms.some(form => compiledOrNull('', form) !== null)
}

/** The start of `text` up to each occurrence of `character`. */
function textsBefore(character: string, text: string): string[] {
  return text.split('').flatMap((each, at) => (each === character ? [text.slice(0, at)] : []))
}

function compiledOrNull(parameters: string, body: string): { readonly length: number } | null {
  try {
    return new Function(parameters, body)
  } catch (error) {
    if (error instanceof SyntaxError) return null
    throw error
  }
}
