/** How a client's change of keys gets into the log: with its author, if the keys have versions. */
import type { Socket } from 'node:net'
import { cameThroughGateway, hasToken, isLocal } from '../../platform/http/access.ts'
import type { Api, Exchange } from '../../platform/http/exchange.ts'
import { originOf } from '../../platform/http/origin.ts'
import { propose } from '../../platform/http/read-write.ts'
import { includesReserved } from '../../platform/http/reserved-keys.ts'
import { encodeCommand, type KvCommand, withAuthor } from '../../store/api/kv/command.ts'
import type { KeyScope } from '../../store/api/kv/query.ts'
import { isWrite } from '../../store/api/kv/transaction.ts'
import type { WriteOutcome } from '../../store/api/node-api.ts'

type Sender = Pick<Exchange, 'head' | 'caller' | 'incoming'>

/** Connections whose user is being identified. All their writes wait, because pipelined writes must keep their order. */
const identifying = new WeakMap<Socket, Promise<void>>()

/** @param requested see `propose` */
export function proposeKeyWrite(
  api: Api,
  sender: Sender,
  command: KvCommand,
  requested?: Uint8Array,
): Promise<WriteOutcome> {
  const outcome = proposeWithAuthor(api, sender, command, requested)
  if (api.reservedPrefix === null || !includesReserved(writtenBy(command), api.reservedPrefix))
    return outcome
  const origin = originOf({ ...sender, api })
  return outcome.then(result => {
    if (result.kind === 'applied')
      for (const listener of api.onReservedWrite) listener(result.position.index, origin)
    return result
  })
}

function proposeWithAuthor(
  api: Api,
  sender: Sender,
  command: KvCommand,
  requested?: Uint8Array,
): Promise<WriteOutcome> {
  const prefixes = api.changeFeed.versionedPrefixes
  const bytes = encodeCommand(command)
  if (prefixes.isEmpty) return propose(api, sender, bytes, requested)
  const hasAuthor =
    command.kind === 'destroy-session' || writtenBy(command).some(scope => prefixes.concern(scope))
  const send = (): Promise<WriteOutcome> => {
    if (!hasAuthor) return propose(api, sender, bytes, requested)
    const author = Buffer.from(JSON.stringify(originOf({ ...sender, api })))
    // A repeated request may come by another way, and is still the same request.
    return propose(api, sender, withAuthor(bytes, author), requested ?? bytes)
  }
  const waiting = identifying.get(sender.incoming.socket) ?? (hasAuthor && identify(api, sender))
  return waiting ? waiting.then(send) : send()
}

/** The keys that a command names, and may change. */
function writtenBy(command: KvCommand): KeyScope[] {
  if (command.kind === 'set') return command.pairs.map(({ key }) => ({ kind: 'key', bytes: key }))
  if (command.kind === 'delete') return [{ kind: 'key', bytes: command.key }]
  if (command.kind === 'roll-back') return [{ kind: 'prefix', bytes: command.prefix }]
  if (command.kind !== 'transaction') return []
  return command.operations
    .filter(isWrite)
    .map(({ verb, key }) => ({ kind: verb === 'delete-tree' ? 'prefix' : 'key', bytes: key }))
}

/** Null if there is nobody to identify. */
function identify({ hostUsers }: Api, { incoming, caller }: Sender): Promise<void> | null {
  const { socket } = incoming
  if (cameThroughGateway(incoming) || !isLocal(socket)) return null
  if (hostUsers.of(socket) !== null || hasToken(caller)) return null
  const identified = hostUsers.identify(socket)
  identifying.set(socket, identified)
  void identified.then(() => identifying.delete(socket))
  return identified
}
