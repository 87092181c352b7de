import type { SimulatedNode } from './node.ts'
import { must } from './violation.ts'

/** entries that a leader appends by itself: its no-op, membership changes, a check */
const OWN_ENTRIES = 4
const OWN_BYTES = 4096
/** largest proposal of a client; one proposal is accepted whatever its size */
const PROPOSAL_BYTES = 200

/**
 * Memory and queues stay within their limits. Called at ticks only, since `image` copies the core.
 */
export function checkBounds({ raft }: SimulatedNode): void {
  const { options, state, log } = raft.image()
  const { window, uncommittedEntriesMax, uncommittedBytesMax, readsMax, cacheBytesMax } = options
  const { role, reads } = state
  const readers = reads.waiting.length + (reads.round?.reads.length ?? 0)
  must(readers <= readsMax, 'Bounded: waiting reads')
  const settled = log.cached.filter(({ index }) => index <= state.applied && index <= log.durable)
  const bytes = settled.reduce((sum, { payload }) => sum + payload.length, 0)
  must(bytes <= 2 * cacheBytesMax + PROPOSAL_BYTES, 'Bounded: cached entries')
  if (role.kind !== 'leader') return
  must(
    role.uncommitted.length <= uncommittedEntriesMax + OWN_ENTRIES,
    'Bounded: uncommitted entries',
  )
  must(
    role.uncommittedBytes <= uncommittedBytesMax + PROPOSAL_BYTES + OWN_BYTES,
    'Bounded: bytes of uncommitted entries',
  )
  for (const [, { inFlight }] of role.progress) {
    must(inFlight.length <= window.messagesMax, 'Bounded: unacknowledged messages to a peer')
  }
}
