/** Whether the inputs of a cache are the very same objects as before. */
export function hasSameItems(a: readonly unknown[], b: readonly unknown[]): boolean {
  return a.length === b.length && a.every((item, index) => item === b[index])
}

/**
 * Returns a function that calls `compute` only if an argument is not the same as in the last call.
 * All inputs must be arguments, and must be replaced when they change. The result is then never outdated.
 */
export function rememberLast<Inputs extends readonly unknown[], Result>(
  compute: (...inputs: Inputs) => Result,
): (...inputs: Inputs) => Result {
  let last: { readonly inputs: Inputs; readonly result: Result } | null = null
  return (...inputs) => {
    if (last === null || !hasSameItems(inputs, last.inputs))
      last = { inputs, result: compute(...inputs) }
    return last.result
  }
}
