/** The feed key and the feed address of each voter, as lines of the ledger. Names and values are stored data. */
import { type Configuration, isVoter } from '../../../raft/configuration.ts'
import type { LedgerEdit } from '../../../raft/ledger.ts'
import type { NodeId } from '../../../raft/types.ts'

/** Followed by the voter's name. */
export const VOTER_FEED_PREFIX = 'edges/voter/'

export interface VoterFeed {
  readonly name: NodeId
  /** see `PUBLIC_KEY` */
  readonly key: string
  /** `host:port`, at which edges connect */
  readonly address: string
}

/** The incarnation keeps the line of a removed voter from counting for a new voter with its name. */
type Line = Omit<VoterFeed, 'name'> & { readonly incarnation: string }

/** Whom an edge believes while this configuration is active. A voter is missing until it has recorded its key. */
export function voterFeedsIn(configuration: Configuration): VoterFeed[] {
  return configuration.members.flatMap(({ id, incarnation }) => {
    const text = configuration.ledger?.get(VOTER_FEED_PREFIX + id)
    if (text === undefined || !isVoter(configuration, id)) return []
    const line: Line = JSON.parse(text)
    return line.incarnation === incarnation
      ? { name: id, key: line.key, address: line.address }
      : []
  })
}

export function voterFeedEdit({ name, key, address }: VoterFeed, incarnation: string): LedgerEdit {
  const line: Line = { key, address, incarnation }
  return { name: VOTER_FEED_PREFIX + name, value: JSON.stringify(line) }
}
