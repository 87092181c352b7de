import type { Progress } from '../../raft/progress.ts'
import type { State } from '../../raft/state.ts'
import type { LogIndex, NodeId } from '../../raft/types.ts'

/** A follower has this time, and that of its transfer, to install a snapshot. It gets both again whenever its lag has shrunk. */
const PATIENCE_MS = 60_000
/** A follower that lacks fewer committed entries has caught up. Even the largest ones fit the lag that the compactor allows. */
const LAG_MIN = 128

export interface CatchingUp {
  readonly isInstalled: boolean
  /** The follower needs the log after this entry. */
  readonly position: LogIndex
}

interface CatchUp {
  /** of the snapshot */
  readonly position: LogIndex
  readonly patienceMs: number
  until: number
  /** when it was first seen disconnected; null: it was connected at the last check */
  lostAt: number | null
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

  /** @param transfer how long the whole snapshot takes to send, and the time of its end; monotonic ms */
  begin(
    follower: NodeId,
    position: LogIndex,
    transfer: { readonly ms: number; readonly now: number },
  ): void {
    const patienceMs = PATIENCE_MS + transfer.ms
    const until = transfer.now + patienceMs
    const leastLag = Number.POSITIVE_INFINITY
    this.#followers.set(follower, {
      position,
      patienceMs,
      until,
      lostAt: null,
      leastLag,
    })
  }

  /** Forgets followers that have caught up, gain no ground, or are gone. */
  current({ role, commit }: Readonly<State>, now: number): CatchingUp[] {
    const current: CatchingUp[] = []
    for (const [id, catchUp] of this.#followers) {
      const peer = role.kind === 'leader' ? role.progress.get(id) : undefined
      if (peer !== undefined && goesOn(catchUp, peer, commit, now)) {
        const isInstalled = peer.match >= catchUp.position
        current.push({ isInstalled, position: isInstalled ? peer.match : catchUp.position })
      } else this.#followers.delete(id)
    }
    return current
  }
}

/** Notes the follower's progress. @returns whether the log is still kept for it */
function goesOn(
  catchUp: CatchUp,
  { match, reachable }: Progress,
  commit: LogIndex,
  now: number,
): boolean {
  catchUp.lostAt = reachable ? null : (catchUp.lostAt ?? now)
  if (match >= catchUp.position && commit - match < catchUp.leastLag) {
    catchUp.leastLag = commit - match
    catchUp.until = now + catchUp.patienceMs
  }
  return (
    catchUp.leastLag >= LAG_MIN &&
    now < Math.min(catchUp.until, (catchUp.lostAt ?? now) + PATIENCE_MS)
  )
}
