/** Asks a host how it stands, whether or not the two still accept each other as members. */
import { sendAsNode } from '../../cli/local-agent.ts'
import type { Config } from '../../config/config.ts'
import { type SendToAgent, sendToOperatorPort } from '../../platform/agent-client.ts'
import { askAgent, type MemberFailed } from '../../platform/gather/members.ts'
import type { Member } from '../../raft/configuration.ts'
import { STANDING_PATH, type Standing, standing } from './api-types.ts'

const QUESTION = { path: STANDING_PATH, timeoutMs: 1_500, parse: standing.parse }

export interface Answer {
  /** null: an agent answers, but not this question, because it is too old */
  readonly standing: Standing | null
  /** It came by the way that agents use among themselves. */
  readonly isFromPeer: boolean
}

/** Null: the host does not answer. */
export type AskStanding = (
  host: Pick<Member, 'id' | 'address' | 'raftBind'>,
) => Promise<Answer | null>

/**
 * The agent's own connections refuse a revoked key, so this makes others. After `rotate ca` only plain HTTP is left.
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
