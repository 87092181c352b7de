/**
 * Keeps a replica equal to what is stored: restores the snapshot, runs the batches after it, and compares with their hashes.
 *
 *     no replica ─► restored ─► follows the head ─► differs ─► restored again ─► differs again: waits for another snapshot
 *
 * If no node can give one, healing.ts asks for a *forced replay*, which goes on past all differences (rule F7).
 */

import { namesText } from '../../../lib/pure/format.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { COMPARISON, type View } from '../../shared/protocol.ts'
import type { AgentLink } from '../agent-link.ts'
import type { Instantiate } from '../instance.ts'
import { mutedUntil, output } from '../output.ts'
import { type CommandBatch, decodeBatch, fetchSnapshot } from './formats.ts'
import { PartFailed, type Remains, Replica, type State } from './replica.ts'

/**
 * If batches have taken longer than this on the leader, their replay is announced as long work. Otherwise the agent of a slow
 * host might kill the process.
 */
const QUICK_MS = 100
/**
 * Until a state machine has run this many commands, it rebuilds its state by a replay, and uses its checkpoint only if the replay differs.
 * Such a replay is quick. Unlike a checkpoint, it also restores data that a faulty `snapshot` omits, so the author can still
 * correct `snapshot`.
 */
const FEW_COMMANDS = 1_000
const NAMED_DIFFERENCES_MAX = 3

const CAUSES =
  'So apply is not deterministic, or snapshot and restore lose something, or a query, route or timer has changed the state'
const CHANGED_STATE =
  'the state differs from the stored one, although no command has run: a query, route or timer has changed it, and only apply may'

interface Difference {
  /** Unlike `how`, this text quotes nothing of the state. */
  readonly where: string
  readonly how: string
}

/** A forced replay is valid while the stored head and snapshot are these. */
interface ForcedReplay extends Pick<View, 'sequence' | 'snapshot'> {
  /** The differences that no later mark has shown to be harmless. */
  differences: string[]
}

export class Follower {
  /** This is null until the replica is built, and after it was dropped. */
  replica: Replica | null = null
  /** The checkpoint and counters of a replica that was dropped after a failure. `restore` may rebuild the replica from them. */
  remains: Remains | null = null
  readonly #agent: AgentLink
  readonly #instantiate: Instantiate
  readonly #onDropped: () => void
  /** The id of the last snapshot whose replay has differed, and how many of its replays have. */
  #differed = { origin: '', times: 0 }
  /** The last mark with which a replica of this process has agreed. */
  #verified = 0
  #forced: ForcedReplay | null = null

  constructor(agent: AgentLink, instantiate: Instantiate, onDropped: () => void) {
    this.#agent = agent
    this.#instantiate = instantiate
    this.#onDropped = onDropped
  }

  /** Building the state from the stored snapshot again would not help. */
  get differs(): boolean {
    const { origin, times } = this.#differed
    const hasNothing = this.replica === null && this.remains === null && this.#forced === null
    return hasNothing && times > 1 && origin === this.#agent.view.snapshot
  }

  /** Something was stored since the forced replay began, so a right state may be had now. */
  get isOutdated(): boolean {
    const forced = this.#forced
    const { sequence, snapshot } = this.#agent.view
    return forced !== null && (forced.sequence !== sequence || forced.snapshot !== snapshot)
  }

  drop(): void {
    this.replica?.instance.dispose()
    this.replica = null
    if (this.#forced !== null) {
      this.#forced = null
      this.#agent.findings.halt = null
      this.#agent.enter('differs')
    }
    this.#onDropped()
  }

  /** Drops a replica whose checkpoint is still right, and keeps that checkpoint in `remains`. */
  setAside(): void {
    this.remains = this.replica?.remains ?? null
    this.drop()
  }

  forceReplay(): void {
    const { sequence, snapshot } = this.#agent.view
    if (this.differs) this.#forced = { sequence, snapshot, differences: [] }
  }

  /** The replica may still be missing afterwards, as when the snapshot was replaced meanwhile. @throws if the user's code fails */
  async restore(): Promise<void> {
    const { remains } = this
    const hasDiffered = this.#differed.origin === this.#agent.view.snapshot
    if (remains !== null && (hasDiffered || remains.progress.commands > FEW_COMMANDS)) {
      this.replica = await this.#built(replica => parsedOrNull(() => replica.revive(remains)))
      this.remains = null
    } else this.replica = await this.#restored()
  }

  /** Runs some of the batches that the replica lacks. */
  async catchUp(replica: Replica): Promise<void> {
    const difference = await this.#runNext(replica, { comparesMarks: true })
    if (difference === null) {
      if (replica.sequence >= (this.remains?.sequence ?? 0)) this.remains = null
      if (replica.sequence === this.#forced?.sequence) this.#endForced(this.#forced)
      return
    }
    if (difference !== 'gone') {
      const { origin, times } = this.#differed
      this.#differed = { origin: replica.origin, times: origin === replica.origin ? times + 1 : 1 }
      output.addError(COMPARISON, `${difference.how}. ${CAUSES}`)
    }
    this.drop()
  }

  /** Stores that the replica has the state of a mark that this process has made. */
  noteMark(replica: Replica, { hash, bytes, loss }: State): void {
    replica.stateHash = hash
    replica.setCheckpoint(loss === null ? bytes : null)
    this.#verified = replica.sequence
  }

  /** Checks that nothing has changed the state since the last mark. */
  async recheck(replica: Replica): Promise<void> {
    if (replica.stateHash === null || (await this.#hashOf(replica)) === replica.stateHash) return
    output.addError(COMPARISON, CHANGED_STATE)
    this.#verified = 0
    this.setAside()
  }

  /**
   * A leader that has been told of a difference builds the state again, in case it is wrong itself. If the commands then give other
   * results, only the present state agrees with what clients were told, so it stays.
   */
  async rebuildIfPossible(present: Replica): Promise<Replica> {
    const fresh = await this.#restored().catch(() => null)
    let isGood = fresh !== null
    while (fresh && isGood && fresh.sequence < present.sequence)
      isGood = (await this.#runNext(fresh, { comparesMarks: false })) === null
    if (fresh === null || !isGood) {
      fresh?.instance.dispose()
      return present
    }
    this.drop()
    this.replica = fresh
    return fresh
  }

  #endForced({ differences }: ForcedReplay): void {
    if (differences.length === 0) this.#forced = null
    else this.#agent.findings.halt = namesText(differences, 0, NAMED_DIFFERENCES_MAX)
  }

  async #restored(): Promise<Replica | null> {
    const stored = await fetchSnapshot(this.#agent.source)
    if (stored === null) return null
    return this.#built(replica => {
      replica.restore(stored.snapshot, stored.encoded)
      return true
    })
  }

  /** @param fill gives a new replica its state, and says whether that has worked */
  #built(fill: (replica: Replica) => boolean | null): Promise<Replica | null> {
    return this.#agent.longOperation('restore', async () => {
      const replica = new Replica(await mutedUntil(this.#instantiate))
      if (fill(replica)) return replica
      replica.instance.dispose()
      return null
    })
  }

  /** @returns how the replica differs; `gone` if the batches were deleted */
  async #runNext(
    replica: Replica,
    { comparesMarks }: { readonly comparesMarks: boolean },
  ): Promise<Difference | 'gone' | null> {
    const batches = await this.#agent.source.readBatches(replica.sequence)
    if (batches === null) return 'gone'
    const runAll = async (): Promise<Difference | null> => {
      for (const { bytes, index } of batches) {
        const batch = decodeBatch(bytes)
        const isLastMark = comparesMarks && replica.sequence + 1 === this.#agent.view.marked
        const difference = isLastMark ? await this.#compare(replica, batch) : replay(replica, batch)
        if (difference !== null && this.#forced === null) return difference
        if (difference !== null) this.#forced?.differences.push(difference.where)
        replica.sequence++
        replica.index = index
      }
      return null
    }
    const ms = batches.reduce((sum, batch) => sum + batch.ms, 0)
    return ms > QUICK_MS ? this.#agent.longOperation('apply', runAll) : runAll()
  }

  /** A large state is compared with each mark only once. */
  async #compare(replica: Replica, mark: CommandBatch): Promise<Difference | null> {
    const sequence = replica.sequence + 1
    const expected = Buffer.from(mark.hash).toString('hex')
    const isDue = sequence > this.#verified || replica.isSmall || this.#forced !== null
    if (isDue && (await this.#hashOf(replica)) !== expected)
      return {
        where: `the state after command ${replica.commands}`,
        how: "the state differs from the leader's",
      }
    replica.stateHash = expected
    this.#verified = sequence
    if (this.#forced !== null) this.#forced.differences = []
    return null
  }

  /** Returns '' if `snapshot` fails. That counts as a difference, since it did not fail for the stored state. */
  #hashOf(replica: Replica): Promise<string> {
    return this.#agent.longOperation('snapshot', () => {
      try {
        return replica.snapshot().hash
      } catch (error) {
        if (error instanceof PartFailed) return ''
        throw error
      }
    })
  }
}

function replay(replica: Replica, batch: CommandBatch): Difference | null {
  const how = batch.commands.length === 0 ? null : replica.replay(batch)
  return how === null ? null : { where: replica.nameOf(batch), how }
}
