import type { Caller, Env } from '../contract/caller.ts'
import type { ReadContext } from './definition.ts'
import { reject } from './reject.ts'

/** The third argument of a query. It asks for the caller only when the query reads it. */
export class QueryContext implements ReadContext {
  /** One getter serves all contexts. With a new one for each, V8 would keep each context as a slow dictionary. */
  static readonly #callerField: PropertyDescriptor = {
    enumerable: true,
    get(this: QueryContext): Caller {
      return this.#readCaller()
    },
  }

  /** This is an own field, so that `{ ...context }` has it. */
  declare readonly caller: Caller
  readonly env: Env
  readonly reject: ReadContext['reject'] = reject
  readonly #readCaller: () => Caller

  constructor(env: Env, readCaller: () => Caller) {
    this.env = env
    this.#readCaller = readCaller
    Object.defineProperty(this, 'caller', QueryContext.#callerField)
  }
}
