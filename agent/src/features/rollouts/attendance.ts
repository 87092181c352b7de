/** Decides which gateways of a stage are watched, and when its edges must be replaced. Pure; times are monotonic ms. */
import type { Rollout } from '../../model/rollouts/api-types.ts'

/** A stage is judged by at most this many of its edges, and by all its members. */
const WATCHED_EDGES_MAX = 16
/** An edge may be absent for this long, for example while it changes its parent. */
const ABSENCE_MS = 10_000

type Stage = Pick<Rollout, 'gateways' | 'stage' | 'of'> & { readonly first?: string | undefined }

export class Attendance {
  readonly watched: readonly string[]
  readonly #isFirstStage: boolean
  /** The edges that may be replaced. An edge that a person has chosen is not among them. */
  readonly #edges: ReadonlySet<string>
  /** The total absence in this stage. If it were reset, an edge that comes and goes would restart the stage for ever. */
  #absentMs = 0
  #lookedAt: number | null = null

  constructor({ gateways, stage, of, first }: Stage, isEdge: (node: string) => boolean) {
    const edges = gateways.filter(isEdge).slice(0, WATCHED_EDGES_MAX)
    this.watched = gateways.filter(node => !isEdge(node) || edges.includes(node))
    this.#isFirstStage = stage === 1
    this.#edges = new Set(edges.filter(node => stage > 1 || (of === 'rules' && node !== first)))
  }

  /**
   * Returns the gateways by which the stage is judged now. In the first stage all count, because
   * each stands for a part of the change.
   * @param late the gateways that do not respond, or have not loaded the change yet
   */
  counted(late: readonly string[]): readonly string[] {
    const rest = this.watched.filter(node => !this.#edges.has(node) || !late.includes(node))
    return this.#isFirstStage || rest.length === 0 ? this.watched : rest
  }

  /**
   * Returns the edges that have kept the stage waiting for too long.
   * @param absent the gateways that do not respond, or have not received the change
   */
  overdue(absent: readonly string[], now: number): string[] {
    const holding = this.counted(absent).filter(
      node => this.#edges.has(node) && absent.includes(node),
    )
    if (holding.length > 0) this.#absentMs += now - (this.#lookedAt ?? now)
    this.#lookedAt = now
    return this.#absentMs >= ABSENCE_MS ? holding : []
  }
}
