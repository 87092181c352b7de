/**
 * Finds two kinds of address while `raft-nginx join` sets up an edge: the addresses at which the new edge reaches the
 * voters, and the address at which other edges will reach the new edge. All of them are "feed ports", on which a node
 * passes the log on to edges. To "feed" an edge means to send it the log.
 *
 * The voter answers each request of the new edge with an `EdgeWelcome`. Its answer to the step
 * `check`, which changes nothing yet, is called the `offer`.
 */

import { randomBytes } from 'node:crypto'
import { createServer } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { InvalidArgumentError } from 'commander'
import { unsettled } from '../../../cli/command-error.ts'
import { addressText, type HostPort, listen, parseHostPort } from '../../../lib/os/sockets.ts'
import { isLoopback } from '../../../platform/settings/cross-checks.ts'
import { FEED_PORT } from '../../../platform/settings/tree.ts'
import type { EdgeApplication, EdgeWelcome } from '../messages.ts'
import {
  checkCanListen,
  connectAndGetLocalIp,
  parseAddress,
  unreachableReason,
} from './addresses.ts'
import { type EdgeContact, FEED_PORT_ADVICE } from './edge-contact.ts'

/**
 * A voter opens its feed port a moment after the first token for edges is made. So a refused
 * connection is tried once more after this time.
 */
const PORT_OPENING_MS = 1_000

/** The value of `--feed`. */
export type FeedChoice = 'auto' | 'off' | HostPort

/** The part of the setting `tree` that makes an edge feed others. */
export interface FeedSettings {
  readonly address: string
  readonly listen?: string
}

export function parseFeed(text: string): FeedChoice {
  if (text === 'auto' || text === 'off') return text
  if (/^(?:on|yes|no|true|false)$/i.test(text))
    throw new InvalidArgumentError('It must be auto, off, or an address such as 192.0.2.7:8187.')
  const { host, port } = parseAddress(text)
  return { host, port: parseHostPort(text) === null ? FEED_PORT : port }
}

/**
 * Asks the voter whether this host may join (`check`), and decides whether this host will feed
 * other edges. With `--feed auto`, the host feeds others if the voter can connect back to the host.
 * For that probe, the host listens on the feed port for a moment, and sends a nonce to whoever
 * connects.
 * @param ownHost an address of this host that the voter may be able to reach
 */
export async function checkAndProbe(
  choice: FeedChoice,
  ownHost: string,
  check: (probe?: EdgeApplication['probe']) => Promise<EdgeWelcome>,
): Promise<{ readonly offer: EdgeWelcome; readonly feed: FeedSettings | null }> {
  if (typeof choice === 'object') {
    await checkCanListen({ host: '', port: choice.port }, '--feed')
    const feed = { address: addressText(choice), listen: `:${choice.port}` }
    return { offer: await check(), feed }
  }

  if (choice === 'off' || isLoopback(ownHost)) return { offer: await check(), feed: null }

  const nonce = randomBytes(16).toString('base64url')
  const server = createServer(socket =>
    socket.on('error', () => {}).end(nonce, () => socket.destroy()),
  )
  const own = { host: ownHost, port: FEED_PORT }
  const listens = await listen(server, own).then(
    () => true,
    () => false,
  )

  try {
    const offer = await check(listens ? { port: FEED_PORT, nonce } : undefined)
    // `reachedAt` is the IP address at which the voter's probe has reached this host.
    if (offer.reachedAt === null) return { offer, feed: null }
    const address = addressText({ host: offer.reachedAt, port: FEED_PORT })
    // Behind NAT, the public address that the voter has reached differs from this host's own
    // address. The agent must then listen on its own address.
    return {
      offer,
      feed: { address, ...(offer.reachedAt !== ownHost && { listen: addressText(own) }) },
    }
  } finally {
    server.close()
  }
}

export interface VoterAddresses {
  /** The address of each voter that this host reaches. */
  readonly reached: ReadonlyMap<string, string>
  /** Warnings about the voters that this host does not reach. */
  readonly notes: readonly string[]
}

/**
 * Finds a working feed address for each voter. `via` is the voter that the command line names. For
 * that voter, the host name from the command line is tried too, because the cluster may have
 * recorded only a private address.
 * @throws CommandError if this host reaches no feed port
 */
export async function reachVoters(
  { voters, via }: EdgeWelcome,
  { ports: [joinPort] }: EdgeContact,
): Promise<VoterAddresses> {
  const addressOf = async ({ id, address }: (typeof voters)[number]): Promise<string> => {
    // If the join request went to this voter's feed port, that address (`joinPort.to`) is already known to work.
    if (id === via && joinPort.isFeedPort) return addressText(joinPort.to)
    const recorded = parseHostPort(address) ?? { host: '', port: FEED_PORT }
    const alternatives = id === via ? [{ ...recorded, host: joinPort.to.host }] : []
    // `connectAndGetLocalIp` opens a test connection, and rejects if that fails.
    const reach = (to: HostPort) => connectAndGetLocalIp(to).then(() => addressText(to))
    return Promise.any([recorded, ...alternatives].map(reach)).catch(({ errors }: AggregateError) =>
      Promise.reject(errors.at(-1)),
    )
  }

  const reached = new Map<string, string>()
  const tryAll = async (): Promise<string[]> => {
    const problems = voters.map(voter =>
      addressOf(voter).then(
        address => void reached.set(voter.id, address),
        error => `${voter.id}: ${unreachableReason(error)}`,
      ),
    )
    return (await Promise.all(problems)).filter(problem => problem !== undefined)
  }

  let problems = await tryAll()
  if (problems.some(problem => /refused/i.test(problem)))
    problems = await sleep(PORT_OPENING_MS).then(tryAll)
  if (problems.length === voters.length) {
    const lines = ['this host cannot reach the feed port of any voter', ...problems].join('\n  ')
    throw unsettled(`${lines}\n${FEED_PORT_ADVICE}. Nothing was changed`)
  }

  const advice =
    'If that voter is running, open its port in the firewall, or set its tree.address to an address that edges can reach'
  return { reached, notes: problems.map(problem => `WARNING: the voter ${problem}. ${advice}`) }
}
