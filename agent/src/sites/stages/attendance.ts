/**
 * Decides which gateways of a rollout's stage count for the stage's verdict, and which edges the
 * leader must replace by other gateways. An edge may go offline at any time, so a rollout does not wait long for an absent edge.
 * observer.ts keeps one `Attendance` for each stage. Times are monotonic milliseconds.
 *
 * An edge is "absent" if it does not respond or has not received the change. It is "late" if it
 * does not respond or is still loading the change.
 */
import type { Rollout } from '../model/stages/api-types.ts'

/** The leader watches all members of a stage, but at most this many of the stage's edges. */
const WATCHED_EDGES_MAX = 16
/**
 * A stage waits this long for absent edges before they are replaced. A short absence is normal, for
 * example while an edge switches to another node as its source of the log.
 */
const ABSENCE_MS = 10_000

/**
 * `stage` counts from 1. `of` says whether the change consists of rules, or of nginx files that the
 * config sync feature distributes. `first` is the gateway of `--stage-first`.
 */
type Stage = Pick<Rollout, 'gateways' | 'stage' | 'of'> & { readonly first?: string | undefined }

export class Attendance {
  /** The gateways of the stage whose traffic the leader collects. */
  readonly watched: readonly string[]
  readonly #isFirstStage: boolean
  /**
   * The edges that the leader may replace by other gateways. In the first stage, an edge cannot be
   * replaced if `--stage-first` names it, or if the change consists of config sync's files.
   */
  readonly #replaceableEdges: ReadonlySet<string>
  /**
   * The total time for which absent edges have held up this stage. The total is never reset.
   * Otherwise an edge that keeps going offline and coming back would restart the stage for ever.
   */
  #absentMs = 0
  #lastCheckedAt: number | null = null

  constructor({ gateways, stage, of, first }: Stage, isEdge: (node: string) => boolean) {
    const edges = gateways.filter(isEdge).slice(0, WATCHED_EDGES_MAX)
    this.watched = gateways.filter(node => !isEdge(node) || edges.includes(node))
    this.#isFirstStage = stage === 1
    this.#replaceableEdges = new Set(
      edges.filter(node => stage > 1 || (of === 'rules' && node !== first)),
    )
  }

  /**
   * Returns the gateways by which the stage is judged now. Late edges are left out, unless no
   * gateway would remain. In the first stage no edge is left out, because each gateway of that
   * stage may be the only one that tests a part of the change.
   * @param late the gateways that do not respond, or have not loaded the change yet
   */
  countedGateways(late: readonly string[]): readonly string[] {
    const remaining = this.watched.filter(
      node => !this.#replaceableEdges.has(node) || !late.includes(node),
    )
    return this.#isFirstStage || remaining.length === 0 ? this.watched : remaining
  }

  /**
   * Updates the time for which absent edges have held up the stage. Once that time reaches
   * `ABSENCE_MS`, returns those edges.
   * @param absent the gateways that do not respond, or have not received the change
   */
  trackOverdueEdges(absent: readonly string[], now: number): string[] {
    const blockingEdges = this.countedGateways(absent).filter(
      node => this.#replaceableEdges.has(node) && absent.includes(node),
    )
    if (blockingEdges.length > 0) this.#absentMs += now - (this.#lastCheckedAt ?? now)
    this.#lastCheckedAt = now
    return this.#absentMs >= ABSENCE_MS ? blockingEdges : []
  }
}
