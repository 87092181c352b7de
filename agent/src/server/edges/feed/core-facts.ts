import { restoredIndex } from '../../../platform/restored.ts'
import { decodeConfiguration } from '../../../raft/codec.ts'
import { NO_LINES } from '../../../raft/ledger.ts'
import { type VoterFeed, voterFeedsIn } from '../roster/voter-feeds.ts'
import { handoversIn, type SignedHandover } from './handovers.ts'

/** What a configuration says about the voters and the cluster. */
export interface CoreFacts {
  readonly configuration: Uint8Array
  readonly voters: readonly VoterFeed[]
  readonly handovers: readonly SignedHandover[]
  /** see `restoredIndex`; null before the first configuration */
  readonly restored: number | null
}

export const NO_FACTS: CoreFacts = {
  configuration: new Uint8Array(0),
  voters: [],
  handovers: [],
  restored: null,
}

/** @returns `before` if the configuration is the same */
export function coreFactsOf(configuration: Uint8Array, before: CoreFacts): CoreFacts {
  if (Buffer.compare(configuration, before.configuration) === 0) return before
  const decoded = decodeConfiguration(configuration)
  return {
    configuration,
    voters: voterFeedsIn(decoded),
    handovers: handoversIn(decoded.ledger ?? NO_LINES),
    restored: restoredIndex(decoded),
  }
}
