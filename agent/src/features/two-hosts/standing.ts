/**
 * Asks a host whether it has a leader and which takeovers it knows, even if the two hosts no longer
 * accept each other as members.
 */
import { sendAsNode } from '../../cli/local-agent.ts'
import type { Config } from '../../config/config.ts'
import { type SendToAgent, sendToOperatorPort } from '../../platform/agent-client.ts'
import { askAgent, type MemberFailed } from '../../platform/gather/members.ts'
import type { Member } from '../../raft/configuration.ts'
import { STANDING_PATH, type Standing, standing } from './api-types.ts'

const QUESTION = { path: STANDING_PATH, timeoutMs: 1_500, parse: standing.parse }

export interface Answer {
  /** This is null if an agent responds but is too old for this question. */
  readonly standing: Standing | null
  /** Whether the response came over the channel that agents use among themselves. */
  readonly isFromPeer: boolean
}

/** Asks a host for its standing. The result is null if the host does not respond. */
export type AskStanding = (
  host: Pick<Member, 'id' | 'address' | 'raftBind'>,
) => Promise<Answer | null>

/**
 * Returns an asker that opens its own connections, because the agent's connections refuse a revoked
 * key. After `rotate ca` only plain HTTP is left.
 */
export function standingAsker(config: Config): AskStanding {
  return async ({ id, address, raftBind }) => {
    const ask = (send: SendToAgent, isFromPeer: boolean): Promise<Answer | null> =>
      askAgent(send, { address, raftBind }, QUESTION).then(
        found => (found.node === id ? { standing: found, isFromPeer } : null),
        ({ status }: MemberFailed) => (status === null ? null : { standing: null, isFromPeer }),
      )
    const encrypted = sendAsNode(config)
    return (
      (encrypted && (await ask(encrypted, true))) ?? ask(sendToOperatorPort, config.peers === null)
    )
  }
}
