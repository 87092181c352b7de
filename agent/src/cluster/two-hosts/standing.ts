/**
 * Asks another host for its standing: whether it has a leader, and which takeovers it knows. This
 * works even if the two hosts no longer accept each other as members. In a takeover, one voter
 * removes the others and continues alone. The request is used before a takeover, to detect one
 * afterwards, and by `rejoin`.
 */
import { sendAsNode } from '../../cli/local-agent.ts'
import { type SendToAgent, sendToOperatorPort } from '../../platform/agent-client.ts'
import { askAgent, type MemberFailed } from '../../platform/gather/members.ts'
import type { Config } from '../../platform/settings/config.ts'
import type { Member } from '../../raft/configuration.ts'
import { STANDING_PATH, type Standing, standing } from './api-types.ts'

const REQUEST = { path: STANDING_PATH, timeoutMs: 1_500, parse: standing.parse }

export interface StandingReply {
  /** The standing, or null if the agent responds with an error. */
  readonly standing: Standing | null
  /**
   * Whether the response is as trustworthy as any message between agents: it came over the
   * encrypted Raft port, or the cluster uses no encryption at all.
   */
  readonly isFromPeer: boolean
}

/** Asks a host for its standing. The result is null if the host does not respond. */
export type AskStanding = (
  host: Pick<Member, 'id' | 'address' | 'raftBind'>,
) => Promise<StandingReply | null>

/**
 * Returns a function that asks a host. The function opens its own connections, because the agent's
 * connections refuse the key of a removed host. It tries the encrypted Raft port first. Then it
 * tries plain HTTP, because after `rotate ca` the two hosts no longer trust the same CA.
 */
export function createStandingAsker(config: Config): AskStanding {
  return async ({ id, address, raftBind }) => {
    const ask = (send: SendToAgent, isFromPeer: boolean): Promise<StandingReply | null> =>
      askAgent(send, { address, raftBind }, REQUEST).then(
        reply => (reply.node === id ? { standing: reply, isFromPeer } : null),
        ({ status }: MemberFailed) => (status === null ? null : { standing: null, isFromPeer }),
      )
    // This is null if the node has no key, or this user cannot read it.
    const sendEncrypted = sendAsNode(config)
    return (
      (sendEncrypted && (await ask(sendEncrypted, true))) ??
      ask(sendToOperatorPort, config.peers === null)
    )
  }
}
