/** The calls of a state machine's handlers, as its process reports them and the agent adds them up. */

/** The upper bounds of the buckets for durations. */
export const CALL_SECONDS: readonly number[] = [0.0002, 0.001, 0.005, 0.025, 0.1, 0.5, 2.5, 10, 60]
/** Further handlers of a machine share the name `other`. */
export const HANDLERS_MAX = 100
/**
 * A handler is failing once `CALLS` calls in a row have failed within `MS`, and stays so for `MS`. Bad arguments can make a
 * correct handler throw, so one visitor's calls count only up to `OF_ONE_VISITOR`.
 */
export const FAILING = { CALLS: 10, OF_ONE_VISITOR: 4, MS: 5 * 60_000 } as const

/** Finds or adds the entry of a handler, within `HANDLERS_MAX`. */
export function entryFor<Entry>(
  entries: Map<string, Entry>,
  handler: string,
  create: () => Entry,
): Entry {
  const known = entries.get(handler)
  if (known !== undefined) return known
  const name = entries.size < HANDLERS_MAX ? handler : 'other'
  const entry = entries.get(name) ?? create()
  entries.set(name, entry)
  return entry
}
