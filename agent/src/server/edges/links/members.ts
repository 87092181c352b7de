/** Connections between members: they carry questions and tunnels to the branches of other voters. */
import type { Duplex } from 'node:stream'
import { describeError } from '../../../store/peers/connector.ts'
import type { Context } from './admissions.ts'
import { MEMBER } from './limits.ts'
import { Pool } from './pool.ts'
import { type Request, within } from './requests.ts'

/**
 * Connects to another member. Errors are emitted by the returned socket.
 * @param onOpen called once both ends are authenticated
 * @throws Error if the member is not known
 */
export type DialMember = (name: string, onOpen: () => void) => Duplex

const OPEN_MS = 2_000

/** @param dial missing: agents do not authenticate each other on the Raft port, so voters use their feed ports and keys */
export function memberPool(context: Context, dial: DialMember | undefined): Pool {
  return new Pool(context.clock, async name => {
    const socket = await (dial ? dialRaftPort(context, dial, name) : dialFeedPort(context, name))
    const connection = context.connect(socket, { peer: name, side: 'dialled', limits: MEMBER })
    await connection.welcomed()
    connection.attach()
    return connection
  })
}

function dialRaftPort({ clock }: Context, dial: DialMember, name: string): Promise<Duplex> {
  return new Promise((resolve, reject) => {
    const socket: Duplex = dial(name, () => {
      cancelTimeout()
      resolve(socket)
    })
    const cancelTimeout = clock.after(OPEN_MS, () =>
      socket.destroy(new Error(`no response within ${OPEN_MS} ms`)),
    )
    socket.on('error', error => reject(new Error(describeError(error))))
    socket.once('close', () => {
      cancelTimeout()
      reject(new Error('the connection was closed'))
    })
  })
}

function dialFeedPort({ directory, handshakes }: Context, name: string): Promise<Duplex> {
  const voter = directory.voters().find(each => each.name === name)
  return handshakes.dialHost(voter ?? { name, key: '', address: null })
}

/** Asks each other voter. @returns their replies; null for each that has given none */
export async function askVoters(
  { name: self, directory, clock }: Context,
  pool: Pool,
  { kind, body, withinMs }: Request,
): Promise<{ readonly name: string; readonly reply: unknown }[]> {
  const deadline = clock.now() + withinMs
  const ask = async (name: string): Promise<unknown> =>
    (await pool.get(name)).request({ kind, body, withinMs: deadline - clock.now() })
  const others = directory.voters().filter(({ name }) => name !== self)
  return Promise.all(
    others.map(async ({ name }) => ({ name, reply: await within(clock, withinMs, ask(name)) })),
  )
}
