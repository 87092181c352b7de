/** Tells the core that this node is wiped (`raft/wiped.ts`), and keeps that on disk: the voter that knows it may go down. */
import type { NodeId } from '../../raft/types.ts'
import { recordsIncarnation } from '../../raft/wiped.ts'
import type { Membership } from './membership.ts'
import type { CoreHandle, NodeOptions } from './node-options.ts'

/** Why the node is not ready. */
export const WIPED =
  'a voter knows this node with another data directory, so it does not vote. Put its own data back, or remove it from the cluster and let it join again'

export class WipedNodeGuard {
  readonly #options: Pick<NodeOptions<never, unknown>, 'identity' | 'logger' | 'wipedMark'>
  readonly #core: CoreHandle
  readonly #membership: Pick<Membership, 'isReplica'>
  #isMarked = false

  constructor(
    options: Pick<NodeOptions<never, unknown>, 'identity' | 'logger' | 'wipedMark'>,
    core: CoreHandle,
    membership: Pick<Membership, 'isReplica'>,
  ) {
    this.#options = options
    this.#core = core
    this.#membership = membership
  }

  /** Call it before the core gets its first input. */
  start(): void {
    this.#isMarked = this.#options.wipedMark?.exists() ?? false
    this.tick()
    if (this.#isMarked) this.#report()
  }

  /** `peer` has refused this node for its incarnation. */
  onRefused(peer: NodeId): void {
    // A node with committed entries has joined, and the peer lags. A replica could take every new voter's vote away.
    if (this.#isMarked || this.#core.state().commit > 0 || this.#membership.isReplica(peer)) return
    try {
      this.#options.wipedMark?.set()
    } catch (cause) {
      this.#core.fail(new Error(`${WIPED}. That cannot be recorded on its disk`, { cause }))
      return
    }
    this.#isMarked = true
    this.#report()
  }

  /** Clears the mark once the cluster has recorded this data directory. Call it regularly. */
  tick(): void {
    if (!this.#isMarked) return
    const { identity, wipedMark, logger } = this.#options
    const { configuration } = this.#core.state()
    if (!recordsIncarnation(configuration, identity.nodeId, identity.incarnation)) return
    wipedMark?.clear()
    this.#isMarked = false
    logger.info({}, 'the cluster has recorded the new data directory of this node')
  }

  #report(): void {
    this.#core.post({ kind: 'wiped' })
    this.#options.logger.warn({}, WIPED)
  }
}
