import { decodeConfiguration } from '../../../src/raft/codec.ts'
import {
  type Configuration,
  EMPTY_CONFIGURATION,
  memberOf,
} from '../../../src/raft/configuration.ts'
import type { Entry, LogIndex, NodeId, Term } from '../../../src/raft/types.ts'
import type { SimulatedNode } from './node.ts'
import { allVotersOf, hasMajority, majoritiesOverlap, voterHalvesOf } from './quorums.ts'
import { must } from './violation.ts'

interface Written {
  readonly index: LogIndex
  readonly configuration: Configuration
}

interface Committed extends Written {
  /** the term in which it was committed first */
  readonly term: Term
}

/** Every configuration that a leader has ever appended, and those that may decide now. */
export class Memberships {
  readonly #nodes: readonly SimulatedNode[]
  /** committed configurations by index; the first one is the initial configuration */
  readonly #committed: Committed[]
  /** configurations after the last committed one, on any node; some may have been overwritten */
  #open: Written[] = []
  /** configurations that a paused node was asked for, and may append when it resumes */
  #queued: { readonly node: SimulatedNode; readonly configuration: Configuration }[] = []

  constructor(nodes: readonly SimulatedNode[], first: Configuration) {
    this.#nodes = nodes
    this.#committed = [{ index: 0 as LogIndex, configuration: first, term: 0 as Term }]
  }

  /** The newest committed configuration. */
  get latest(): Configuration {
    return this.#committed.at(-1)?.configuration ?? this.#first
  }

  requested(node: SimulatedNode, configuration: Configuration): void {
    if (node.paused) this.#queued.push({ node, configuration })
  }

  /** Called when a leader appends a membership change. */
  appended(node: SimulatedNode, entry: Entry): void {
    const { state } = node.raft
    const before = node.log.changeBefore(entry.index)
    const configuration = decodeConfiguration(entry.payload)
    this.#open.push({ index: entry.index, configuration })
    must(
      node.log.termAt(state.commit) === state.term,
      'B11: a leader changes the membership only after a commit in its own term',
    )
    must(
      before === null || before.index <= state.applied,
      'Configuration: at most one uncommitted change',
    )
    must(
      majoritiesOverlap(
        before === null ? this.#first : decodeConfiguration(before.payload),
        configuration,
      ),
      'Configuration: the majorities before and after a change overlap',
    )
  }

  /** @param term in which it was committed first */
  committed({ index, payload }: Entry, term: Term): void {
    this.#committed.push({ index, configuration: decodeConfiguration(payload), term })
    this.#open = this.#open.filter(open => open.index > index)
  }

  /** @param voters that have sent their vote */
  elected({ id, raft }: SimulatedNode, voters: ReadonlySet<NodeId>): void {
    const { configuration, term } = raft.state
    const earlier = this.#committed.findLast(committed => committed.term < term)
    must(
      hasMajority(configuration, voter => voter === id || voters.has(voter)),
      'Elected: by a quorum of the configuration in force',
    )
    must(
      majoritiesOverlap(configuration, earlier?.configuration ?? this.#first),
      'Elected: under a configuration whose majorities overlap with the committed one',
    )
  }

  /**
   * All configurations that may decide now: committed ones, pending ones, and those that voters
   * have after a restart.
   */
  possible(): readonly Configuration[] {
    const starts = allVotersOf(this.latest).flatMap(id => {
      const node = this.#nodes.find(each => each.id === id)
      return node === undefined || node.lost || node.needsSnapshot || node.quarantined
        ? []
        : [node.configuration, this.#durable(node)]
    })
    return [...new Set([this.latest, ...this.#open.map(each => each.configuration), ...starts])]
  }

  /**
   * Whether the other nodes could still decide without this disk. Nothing is promised beyond that.
   */
  mayLose(node: SimulatedNode): boolean {
    this.#queued = this.#queued.filter(each => each.node.paused)
    const queued = this.#queued.map(each => each.configuration)
    return [...this.possible(), ...queued].every(configuration => {
      const gone = this.#nodes.filter(
        each => each === node || isGone(each) || isReplacedSince(configuration, each),
      )
      return standsWithout(configuration, id => gone.some(each => each.id === id))
    })
  }

  /** Whether the healthy nodes could decide under this configuration. */
  canDecide(configuration: Configuration): boolean {
    return standsWithout(configuration, id =>
      this.#nodes.some(each => each.id === id && isGone(each)),
    )
  }

  /** The configuration after a restart, when the committed entries on disk are applied. */
  #durable(node: SimulatedNode): Configuration {
    const { commit } = node.disk.image.hardState
    return this.#committed.findLast(({ index }) => index <= commit)?.configuration ?? this.#first
  }

  get #first(): Configuration {
    return this.#committed[0]?.configuration ?? EMPTY_CONFIGURATION
  }
}

/** A node without a correct state machine votes, but cannot lead. So it counts as lost. */
const isGone = ({ lost, disk, needsSnapshot, quarantined, machine }: SimulatedNode): boolean =>
  lost || disk.rotten || needsSnapshot || quarantined || machine.hasDiverged

/** The configuration names a former disk of this node. The new one cannot vote in its place. */
function isReplacedSince(configuration: Configuration, node: SimulatedNode): boolean {
  const recorded = memberOf(configuration, node.id)?.incarnation
  return Boolean(recorded) && recorded !== node.incarnation
}

/**
 * Less than half of each half is lost. Lost learners count as voters, since they may be promoted
 * before anybody notices.
 */
function standsWithout(configuration: Configuration, gone: (id: NodeId) => boolean): boolean {
  const { members } = configuration
  const learners = members.filter(({ id, role }) => role === 'learner' && gone(id)).length
  return voterHalvesOf(configuration).every(
    half => (half.filter(gone).length + learners) * 2 < half.length + learners,
  )
}
