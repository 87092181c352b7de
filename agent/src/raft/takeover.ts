/**
 * A takeover: an operator declares the other voters lost, and this node goes on alone. This is outside of Raft, whose
 * guarantees end here: entries that only the others had committed are gone.
 *
 * The node commits its whole log and one more configuration, in one write. So after a crash it has done all or nothing, and
 * replicas follow as after any election.
 */
import { assert } from '../lib/pure/assert.ts'
import { decodeConfiguration } from './codec.ts'
import { votersOf } from './configuration.ts'
import type { Input } from './inputs-and-effects.ts'
import { advanceCommit } from './replication.ts'
import { becomeFollower, type Core } from './state.ts'
import { asLogIndex, asTerm, type Entry } from './types.ts'

/**
 * Each voter continues in a range of terms of its own. If two take over, equal index and term still mean an equal entry
 * (§5.3), by which whoever follows the log can tell the two histories apart.
 */
const TERMS_OF_A_VOTER = 100_000

/** Does nothing if a leader is known, or if the log has changed since the configuration was planned. */
export function onTakeOver(
  core: Core,
  { after, configuration }: Extract<Input, { kind: 'take-over' }>,
): void {
  const { options, state, log, outbox } = core
  if (state.leader !== null || state.install !== null || state.needsSnapshot) return
  if (state.isOldCopy || state.wiped !== null) return
  if (log.last.index !== after.index || log.last.term !== after.term) return
  assert(
    votersOf(decodeConfiguration(configuration)).join() === options.id,
    'a takeover leaves this node as the only voter',
  )
  const rank = state.configuration.members.findIndex(({ id }) => id === options.id)
  const range = Math.floor(state.term / TERMS_OF_A_VOTER) + 1 + Math.max(rank, 0)
  becomeFollower(core, asTerm(range * TERMS_OF_A_VOTER), null)
  state.vote = options.id
  const index = asLogIndex(after.index + 1)
  const entry: Entry = { index, term: state.term, kind: 'configuration', payload: configuration }
  log.append([entry])
  outbox.recordWrite(null, [entry])
  advanceCommit(core, index)
}

/** While the entry of a takeover is not durable, nothing is applied: a crash would make the entries before it undecided again. */
export function isTakeoverPending({ state, log }: Core): boolean {
  if (state.leader !== null || state.commit <= log.durable) return false
  return state.commit === log.last.index && log.last.term % TERMS_OF_A_VOTER === 0
}
