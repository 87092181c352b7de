/** Calls of functions that may be in another process. */

type Callable = (...args: never[]) => unknown
export type Arguments<Function> = Function extends (...args: infer Given) => unknown ? Given : never
type Result<Function> = Function extends (...args: never[]) => infer Value ? Awaited<Value> : never

/** Functions by name. */
export type Offers<Table> = { readonly [Name in keyof Table]: Callable }

export interface Calls<Table> {
  call<Name extends keyof Table & string>(
    name: Name,
    ...args: Arguments<Table[Name]>
  ): Promise<Result<Table[Name]>>
}

/** Calls functions of this process. @param table may throw, if there are none yet */
export function localCalls<Table extends Offers<Table>>(table: () => Table): Calls<Table> {
  return {
    call: async (name, ...args) => (await table()[name](...(args as never[]))) as never,
  }
}
