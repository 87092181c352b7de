import { NOTICE } from '../../framework/store-api/notices.ts'
import { ByteReader, ByteWriter, DecodeError } from '../../shared/lib/bytes.ts'
import { FEATURE_LEVEL, type MembershipChange } from '../raft/configuration.ts'
import { LEDGER_LEVEL, UPGRADED_AT } from '../raft/ledger.ts'
import type { NodeId } from '../raft/types.ts'
import type { CoreHandle, NodeOptions } from './node-options.ts'

const ANNOUNCE_MS = 1_000
/** Older announcements do not count: the host may have lost its power, which no connection tells. */
const VALID_MS = 5_000

interface Announcement {
  readonly level: number
  /** monotonic ms */
  readonly at: number
}

/**
 * Allows the cluster to write entries in new formats once every member can read them:
 *
 *     every member ── notice: "I read level 1" ──▶ leader ── configuration with level 1 ──▶ log
 *
 * Members announce their level each second while the configuration has a lower one. The leader raises
 * it when all members, learners and read replicas too, have announced a higher one in the last seconds. A
 * member that is down holds it back. What must never happen: n1 and n2 run a new release, n3 still the
 * old one. The leader n1 writes an entry that n3 cannot read, and n3 stops, or differs from then on.
 * Edges hold the level back likewise: see `NodeOptions.edgeLevel`.
 */
export class FeatureLevels {
  readonly #options: NodeOptions<never, unknown>
  readonly #core: CoreHandle
  readonly #level: number
  readonly #announcements = new Map<NodeId, Announcement>()
  #announcedAt = Number.NEGATIVE_INFINITY
  #isRaising = false

  constructor(options: NodeOptions<never, unknown>, core: CoreHandle) {
    this.#options = options
    this.#core = core
    this.#level = options.featureLevel ?? FEATURE_LEVEL
  }

  /** Call it when the process of a peer has ended or a new one has connected: that may be an older release. */
  forget(peer: NodeId): void {
    this.#announcements.delete(peer)
  }

  /** Ignores notices of other kinds. */
  onNotice(from: NodeId, notice: Uint8Array): void {
    if (notice[0] !== NOTICE.featureLevel) return
    try {
      const reader = new ByteReader(notice.subarray(1))
      this.#announcements.set(from, { level: reader.u32(), at: this.#options.clock.now() })
    } catch (error) {
      if (!(error instanceof DecodeError)) throw error
      this.#options.logger.warn(
        { from, err: error },
        'ignoring an unreadable message in which another node reports the features that it supports; if this repeats, features of a new release may stay off',
      )
    }
  }

  /** Call it regularly. @param change proposes a change of the membership */
  tick(change: (change: MembershipChange) => Promise<unknown>): void {
    const { role, leader, configuration } = this.#core.state()
    if (configuration.featureLevel >= this.#level) return
    const now = this.#options.clock.now()
    if (now - this.#announcedAt < ANNOUNCE_MS) return
    this.#announcedAt = now
    if (role.kind === 'leader') this.#raise(change)
    else if (leader !== null) {
      this.#options.transport.notify(
        leader,
        new ByteWriter().u8(NOTICE.featureLevel).u32(this.#level).view(),
      )
    }
  }

  #raise(change: (change: MembershipChange) => Promise<unknown>): void {
    const { configuration } = this.#core.state()
    if (this.#isRaising || this.#levelOfMembers() <= configuration.featureLevel) return
    const { edgeLevel, logger } = this.#options
    // A cluster without a ledger has no edges.
    const raising =
      edgeLevel === undefined || configuration.featureLevel < LEDGER_LEVEL
        ? this.#propose(change, this.#level)
        : edgeLevel.read?.().then(
            limit => this.#propose(change, limit),
            err =>
              logger.warn(
                { err },
                'cannot read which features the edges support, so features of a new release stay off for now',
              ),
          )
    if (raising === undefined) return
    this.#isRaising = true
    void raising.then(() => {
      this.#isRaising = false
    })
  }

  #propose(
    change: (change: MembershipChange) => Promise<unknown>,
    limit: number,
  ): Promise<unknown> {
    const { configuration } = this.#core.state()
    const members = configuration.members.map(({ id }) => id)
    const level = Math.min(limit, this.#levelOfMembers())
    if (level <= configuration.featureLevel) return Promise.resolve()
    // A new or a restored cluster skips the level of release 1.1.0.
    const isUpgrade = configuration.featureLevel === LEDGER_LEVEL - 1
    const ledger = isUpgrade
      ? [{ name: UPGRADED_AT, value: String(this.#options.clock.clusterMs()) }]
      : []
    this.#options.logger.info({ featureLevel: level }, 'raising the feature level')
    return change({ kind: 'raise-features', level, members, ledger })
  }

  #levelOfMembers(): number {
    const now = this.#options.clock.now()
    const { members } = this.#core.state().configuration
    return Math.min(...members.map(({ id }) => this.#levelOf(id, now)))
  }

  #levelOf(id: NodeId, now: number): number {
    if (id === this.#options.identity.nodeId) return this.#level
    const announcement = this.#announcements.get(id)
    return announcement !== undefined && now - announcement.at < VALID_MS ? announcement.level : 0
  }
}
