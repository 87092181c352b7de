/** A broken invariant: a bug of this program, or a disk that returned wrong data. The node stops and keeps its files. */
export class AssertionError extends Error {
  override readonly name = 'AssertionError'
}

/**
 * Checks an invariant; active in production too.
 * @param invariant the rule in positive form: "terms never decrease along the log"
 * @throws AssertionError if `condition` is false
 */
export function assert(condition: boolean, invariant: string): asserts condition {
  if (!condition) throw new AssertionError(invariant)
}

/** Default branch of a `switch` over a union: a member without a case does not compile. */
export function unreachable(value: never): never {
  throw new AssertionError(`unreachable: ${JSON.stringify(value)}`)
}
