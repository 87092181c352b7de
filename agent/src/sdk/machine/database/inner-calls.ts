/** How timers, actions and routes call their state machine's commands and queries: like a client, so schemas and JSON apply. */
import { checkArguments } from '../../client/arguments.ts'
import type { PlainRequest, PlainRoutes } from '../contract/plain-routes.ts'
import { Rejection } from '../contract/rejection.ts'
import type { Operations } from '../operations.ts'
import { jsonText } from '../result.ts'
import { plainRoutesOf } from '../routes.ts'

/** A command before its schema has run. `json` is empty if it has no arguments. */
export interface NamedCommand {
  readonly name: string
  readonly json: string
}

/** Carries calls to the database. */
export interface Channel extends Pick<PlainRequest, 'query' | 'hasKey'> {
  propose(command: Uint8Array, requested?: Uint8Array, named?: NamedCommand): Promise<Uint8Array>
  /** Leaves a command and its schema to the leader. Returns null if they are to run here. */
  delegate?(named: NamedCommand): Promise<Uint8Array> | null
}

const utf8 = new TextDecoder()

export class InnerCalls {
  readonly #operations: Operations
  readonly #routes: PlainRoutes

  constructor(operations: Operations) {
    this.#operations = operations
    this.#routes = plainRoutesOf(operations, [], { recalls: true })
  }

  /**
   * @param isLenient the arguments come from a stored timer, and are not checked
   * @throws TypeError if JSON would change the arguments, Rejection if the schema refuses them, and whatever the channel throws
   */
  async call(channel: Channel, name: string, args: unknown, isLenient = false): Promise<unknown> {
    if (!isLenient) checkArguments(args, 'args')
    const json = args === undefined ? '' : jsonText(args, 'args')
    return parseJson(await this.run(channel, { name, json }))
  }

  /** Works like `call`, but takes the arguments and returns the result as JSON. */
  async run(channel: Channel, named: NamedCommand): Promise<string | Uint8Array> {
    const { name, json } = named
    const isQuery = this.#operations.get(name)?.kind === 'query'
    const delegated = isQuery ? null : (channel.delegate?.(named) ?? null)
    if (delegated !== null) return delegated
    const { status, body } = await this.#routes({
      method: 'POST',
      path: isQuery ? `/${name}/query` : `/${name}`,
      search: '',
      body: Buffer.from(json),
      hasKey: channel.hasKey,
      propose: (command, requested) => channel.propose(command, requested, named),
      query: query => channel.query(query),
    })
    if (status === 200) return body
    const { code, detail, errors } = parseJson<{ code: string; detail: string; errors: unknown }>(
      body,
    )
    throw new Rejection(code, { status, message: detail, data: errors })
  }

  /** The `commands` and `queries` that an author gets. */
  functions<Call>(
    make: (name: string) => Call,
  ): Record<'commands' | 'queries', Record<string, Call>> {
    const commands: Record<string, Call> = {}
    const queries: Record<string, Call> = {}
    for (const { kind, name } of this.#operations.values()) {
      const ofKind = kind === 'command' ? commands : queries
      ofKind[name] = make(name)
    }
    return { commands, queries }
  }
}

export function parseJson<Value>(body: string | Uint8Array): Value {
  return JSON.parse(typeof body === 'string' ? body : utf8.decode(body))
}
