import { DEFAULT_LIMITS, type RaftOptions } from '../../../src/raft/state.ts'
import { Chance } from './chance.ts'

/** E: the election timeout is between E and 2E ticks. */
export const ELECTION_TICKS = 10
export const HEARTBEAT_TICKS = 3

type Limits = Pick<
  RaftOptions,
  'window' | 'messageBytesMax' | 'uncommittedEntriesMax' | 'uncommittedBytesMax' | 'cacheBytesMax'
>

/**
 * The simulated network reorders messages, as a real connection does not. Every late refusal then makes
 * the leader send its whole window again: with the default of 256 messages, far too many.
 */
const WINDOW_MAX = 16

/**
 * Faults, limits and load of one seed. Each fault is off in about half of the seeds: varied mixes
 * find more than one average mix.
 */
export interface FaultMix {
  readonly nodes: number
  readonly ticks: number
  readonly limits: Limits
  readonly network: {
    readonly loss: number
    readonly duplication: number
    readonly delayMax: number
    /** share of messages that arrive up to 20 E late */
    readonly late: number
  }
  readonly disk: {
    readonly ticksMax: number
    /** share of writes that take several E */
    readonly stuck: number
    /** share of writes that fail; the node stops and restarts later */
    readonly error: number
  }
  /** Faults that do not heal by themselves. Each is a probability per tick. */
  readonly damage: {
    /** a disk is 50 times slower for 200 ticks */
    readonly slow: number
    /** one path holds back all messages for up to 5 E, then delivers them at once */
    readonly clog: number
    /** a byte of an entry on disk changes */
    readonly rot: number
    /** a node comes back with an empty disk */
    readonly wipe: number
    /** the files of a node are copied, or it comes back with such a copy */
    readonly oldCopy: number
    /** a node comes back without its state machine; log and vote are complete */
    readonly machine: number
    /** a state machine diverges from the others */
    readonly diverge: number
    /** the state machine of a quarantined node is replaced */
    readonly repair: number
  }
  /**
   * The clock of each node runs at a rate in [slowest, fastest], in node ticks per tick of the
   * simulation.
   */
  readonly clocks: { readonly slowest: number; readonly fastest: number }
  readonly nemesis: {
    /** faults happen in ticks [from, to) only */
    readonly from: number
    readonly to: number
    /** average ticks between two partitions; 0: none */
    readonly partitionEvery: number
    /** probability per tick that a node crashes */
    readonly crash: number
    /**
     * probability that a node crashes just after it issued a write, or just after the write
     * completed
     */
    readonly crashAtWrite: number
    /** probability per tick that a leader with uncommitted entries crashes or is cut off */
    readonly harass: number
    /** probability per tick of a leadership transfer */
    readonly transfer: number
    /** probability per tick that followers believe their connection to the leader broke */
    readonly forget: number
    /** probability per tick that a node pauses for 5 to 60 ticks */
    readonly pause: number
  }
  /** Actions of operators. Each is a probability per tick, unless stated otherwise. */
  readonly membership: {
    /** number of nodes that have not joined yet */
    readonly spares: number
    /** the leader records the incarnations of the members */
    readonly identify: boolean
    /** a membership change */
    readonly change: number
    /** a lost node is removed or added again */
    readonly repair: number
    /** a comparison of all state machines */
    readonly check: number
    /** share of nodes that are added as edges */
    readonly edges: number
  }
  readonly snapshots: {
    /** the log is compacted when it has so many entries more than `trailing`; 0: never */
    readonly every: number
    /** applied entries that stay in the log */
    readonly trailing: number
    /** share of snapshot transfers whose connection breaks */
    readonly lost: number
    /** share of snapshot files that arrive damaged */
    readonly damaged: number
    /** a snapshot file is sent in 1 to so many pieces */
    readonly piecesMax: number
  }
  readonly clients: {
    /** probability per tick of bulk proposals */
    readonly rate: number
    readonly count: number
    /** maximum number of ticks between two tasks of a client */
    readonly idleMax: number
    /** maximum number of ticks that a client waits for an answer */
    readonly patienceMax: number
    /** probability that a client gives up after a failed attempt */
    readonly giveUp: number
  }
}

export function drawFaultMix(seed: number, nodes: number | null): FaultMix {
  const chance = new Chance(seed, 'weather')
  // Separate generators: seeds that found a bug keep their mix when new faults are added.
  const damage = new Chance(seed, 'damage')
  const machines = new Chance(seed, 'machines')
  const divergence = drawDivergence(new Chance(seed, 'divergence'))
  const maybe = (share: number): number => (chance.happens(0.5) ? share : 0)
  const members = drawNodes(chance)
  const ticks = chance.within(400, 1200)
  return {
    nodes: nodes ?? members,
    ticks,
    limits: drawLimits(chance),
    network: {
      loss: maybe(0.3 * chance.share() ** 2),
      duplication: maybe((chance.happens(0.7) ? 0.1 : 0.6) * chance.share()),
      delayMax: chance.within(1, 8),
      late: maybe(0.01),
    },
    disk: {
      ticksMax: chance.within(0, 6),
      stuck: chance.happens(0.1) ? 0.02 : 0,
      error: damage.happens(0.5) ? 0.004 * damage.share() : 0,
    },
    damage: {
      slow: damage.happens(0.1) ? 0.004 : 0,
      clog: damage.happens(0.5) ? 0.02 * damage.share() : 0,
      rot: damage.happens(0.25) ? 0.004 : 0,
      wipe: damage.happens(0.15) ? 0.004 : 0,
      oldCopy: new Chance(seed, 'old copies').happens(0.15) ? 0.02 : 0,
      machine: machines.happens(0.4) ? 0.02 * machines.share() : 0,
      ...divergence,
    },
    membership: checked(drawMembership(new Chance(seed, 'membership')), divergence.diverge),
    snapshots: drawSnapshots(new Chance(seed, 'snapshots')),
    clocks: chance.happens(0.5) ? { slowest: 0.8, fastest: 1.25 } : { slowest: 1, fastest: 1 },
    nemesis: {
      from: 0,
      to: ticks,
      partitionEvery: maybe(chance.within(50, 400)),
      crash: maybe(0.004 * chance.share()),
      crashAtWrite: maybe(0.1 * chance.share() ** 2),
      harass: maybe(0.15 * chance.share()),
      transfer: maybe(0.03 * chance.share()),
      pause: maybe(0.01 * chance.share()),
      forget: damage.happens(0.3) ? 0.01 * damage.share() : 0,
    },
    clients: {
      rate: 0.02 + 0.3 * chance.share(),
      count: chance.within(1, 5),
      idleMax: chance.within(2, 40),
      patienceMax: chance.within(10, 120),
      giveUp: chance.oneOf([0, 0.02, 0.1]),
    },
  }
}

function drawDivergence(chance: Chance): Pick<FaultMix['damage'], 'diverge' | 'repair'> {
  return { diverge: chance.happens(0.2) ? 0.01 * chance.share() : 0, repair: 0.01 }
}

/** Diverged state machines are found by checks only, so there must be some. */
function checked(membership: FaultMix['membership'], diverge: number): FaultMix['membership'] {
  return diverge > 0 ? { ...membership, check: 0.03 } : membership
}

function drawMembership(chance: Chance): FaultMix['membership'] {
  const changes = chance.happens(0.5)
  return {
    spares: changes ? chance.within(0, 3) : 0,
    identify: chance.happens(0.3) || changes,
    change: changes ? 0.06 * chance.share() : 0,
    repair: changes && chance.happens(0.7) ? 0.02 : 0,
    check: chance.happens(0.3) ? 0.01 : 0,
    edges: chance.oneOf([0, 0.2, 0.5]),
  }
}

function drawSnapshots(chance: Chance): FaultMix['snapshots'] {
  return {
    every: chance.happens(0.5) ? chance.within(3, chance.oneOf([8, 50])) : 0,
    trailing: chance.within(0, chance.oneOf([2, 10])),
    lost: chance.oneOf([0, 0.2, 0.6]),
    damaged: chance.oneOf([0, 0, 0.3]),
    piecesMax: chance.within(1, 8),
  }
}

function drawNodes(chance: Chance): number {
  const draw = chance.within(1, 100)
  if (draw <= 6) return 1
  if (draw <= 72) return 3
  return draw <= 94 ? 5 : 7
}

function drawLimits(chance: Chance): Limits {
  const small = (share: number, few: number, many: number): number =>
    chance.happens(share) ? few : many
  return {
    window: {
      messagesMax: small(0.25, chance.within(1, 4), WINDOW_MAX),
      bytesMax: small(0.1, 100, DEFAULT_LIMITS.window.bytesMax),
    },
    // An entry of these clients has about 30 bytes.
    messageBytesMax: small(0.35, chance.within(1, 70), DEFAULT_LIMITS.messageBytesMax),
    uncommittedEntriesMax: small(0.25, chance.within(2, 10), DEFAULT_LIMITS.uncommittedEntriesMax),
    uncommittedBytesMax: small(0.1, 200, DEFAULT_LIMITS.uncommittedBytesMax),
    cacheBytesMax: small(0.5, chance.within(0, 300), DEFAULT_LIMITS.cacheBytesMax),
  }
}
