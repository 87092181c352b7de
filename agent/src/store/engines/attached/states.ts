/** How the states of an attached engine are compared. No I/O; `node/engine-guard.ts` has the overview. */
import { type Configuration, isQuorum } from '../../../raft/configuration.ts'
import type { NodeId } from '../../../raft/types.ts'

/** What a node reports about the state of its engine at a `check` entry that asks for it. */
export interface EngineState {
  /** Hexadecimal. Empty if the engine cannot give one. */
  readonly hash: string
  /** `AttachedEngine.digest` */
  readonly digest: string
  /** This code writes a state as other bytes than the code before it. */
  readonly hasNewFormat: boolean
  /** False in a quarantine, and until a changed engine has passed its comparison. */
  readonly isTrusted: boolean
}

/** The parts of a report that say what a node has computed. */
export interface Computed {
  /** over entries and results */
  readonly stateHash: Uint8Array
  readonly state?: EngineState | undefined
}

function areComparable({ state: a }: Computed, { state: b }: Computed): boolean {
  if (!a?.hash || !b?.hash) return false
  return a.digest === b.digest || !(a.hasNewFormat || b.hasNewFormat)
}

/** The hash, hexadecimal, by which `other` differs from `own`. Null if no difference is known. */
export function differenceOf(other: Computed, own: Computed): string | null {
  if (Buffer.compare(other.stateHash, own.stateHash) !== 0) {
    return Buffer.from(other.stateHash).toString('hex')
  }
  const hash = other.state?.hash ?? ''
  return areComparable(other, own) && hash !== own.state?.hash ? hash : null
}

/** One comparison, as a node with a changed engine sees it. */
export interface Comparison {
  readonly own: Computed
  /** The voters that have reported a state, this node too if it votes. */
  readonly reports: ReadonlyMap<NodeId, Computed>
  readonly configuration: Configuration
  /** All voters have reported, or the wait for them is over. */
  readonly isComplete: boolean
  /** The node has applied no entry a second time: it has only caught up since a clean stop or a snapshot. */
  readonly hasOnlyCaughtUp: boolean
}

export type Judgement =
  { readonly kind: 'wait' | 'trust' } | { readonly kind: 'differs'; readonly hash: string }

/**
 * One trusted voter outweighs any number of changed ones. Otherwise two nodes that have replayed the log with new code
 * would outvote the one that still has what the clients were told.
 */
export function judgeChangedEngine(comparison: Comparison): Judgement {
  const { own, reports, isComplete, hasOnlyCaughtUp } = comparison
  const trusted = [...reports.values()].filter(({ state }) => state?.isTrusted)
  const isEqual = (other: Computed): boolean =>
    areComparable(other, own) && differenceOf(other, own) === null
  if (trusted.some(isEqual)) return { kind: 'trust' }
  if (!isComplete) return { kind: 'wait' }
  if (trusted.length === 0) return { kind: standsAmongChanged(comparison) ? 'trust' : 'wait' }
  for (const other of trusted) {
    const hash = differenceOf(other, own)
    if (hash !== null) return { kind: 'differs', hash }
  }
  // The results are equal, but the states cannot be compared.
  const nobodyCanTell = trusted.every(({ state }) => state?.hash === '')
  return { kind: hasOnlyCaughtUp || nobodyCanTell ? 'trust' : 'wait' }
}

/** No node with the earlier state is left. A majority must have reported, and must not agree on another state. */
function standsAmongChanged({ own, reports, configuration }: Comparison): boolean {
  const differences = new Map([...reports].map(([id, other]) => [id, differenceOf(other, own)]))
  const hasMajority = (hash: string | null): boolean =>
    hash !== null && isQuorum(configuration, id => differences.get(id) === hash)
  return (
    isQuorum(configuration, id => reports.has(id)) && ![...differences.values()].some(hasMajority)
  )
}
