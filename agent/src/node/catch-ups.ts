import type { State } from '../raft/state.ts'
import type { LogIndex, NodeId } from '../raft/types.ts'

/** A follower has this time, and that of its transfer, to install a snapshot. It gets both again whenever its lag has shrunk. */
const PATIENCE_MS = 60_000
/** A follower that lacks fewer committed entries has caught up. Even the largest ones fit the lag that the compactor allows. */
const LAG_MIN = 128

interface CatchUp {
  /** of the snapshot */
  readonly position: LogIndex
  readonly patienceMs: number
  until: number
  /** the smallest lag since the installation, in entries */
  leastLag: number
}

/**
 * Followers that have received a snapshot and still need the log after it.
 *
 * A snapshot of 20 GB takes minutes, and the log may grow by more than is kept for a slow follower. If that part were
 * removed, the follower would need the next snapshot, and would never catch up while writes go on.
 */
export class CatchUps {
  readonly #followers = new Map<NodeId, CatchUp>()

  /** @param transfer its start and end, monotonic ms */
  begin(
    follower: NodeId,
    position: LogIndex,
    transfer: { readonly began: number; readonly now: number },
  ): void {
    const patienceMs = PATIENCE_MS + transfer.now - transfer.began
    const until = transfer.now + patienceMs
    this.#followers.set(follower, {
      position,
      patienceMs,
      until,
      leastLag: Number.POSITIVE_INFINITY,
    })
  }

  /** For each follower, the entry after which the log must be kept. Forgets those that have caught up or gain no ground. */
  positions({ role, commit }: Readonly<State>, now: number): LogIndex[] {
    const positions: LogIndex[] = []
    for (const [id, catchUp] of this.#followers) {
      const match = role.kind === 'leader' ? role.progress.get(id)?.match : undefined
      const isInstalled = match !== undefined && match >= catchUp.position
      if (isInstalled && commit - match < catchUp.leastLag) {
        catchUp.leastLag = commit - match
        catchUp.until = now + catchUp.patienceMs
      }
      if (match === undefined || catchUp.leastLag < LAG_MIN || now >= catchUp.until) {
        this.#followers.delete(id)
      } else positions.push(isInstalled ? match : catchUp.position)
    }
    return positions
  }
}
