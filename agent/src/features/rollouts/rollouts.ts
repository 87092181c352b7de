/**
 * A rollout sends a change to one gateway, then to a tenth, then to all. It withdraws the change if the traffic shows a regression.
 *
 *     a write of rules ─► stager.ts, reach.ts ─► a staged change (changes/staging) and its rollout (store.ts), in one transaction
 *     a trial push of config sync ─────────────► a rollout of one stage
 *
 * Before the first stage, forecast.ts checks whether the change would refuse recent requests. The leader then repeats these steps once
 * a second (driver.ts):
 *
 *     collect   observer.ts asks the changed gateways and a control group for a sample.ts, and sends probes.ts
 *     test      stage-watch.ts looks for a regression of a site or pool (comparison.ts, regression.ts), of a name or path
 *               (path-comparison.ts, name-verdict.ts) or of a redirect (redirect-targets.ts). intent.ts lists the exceptions
 *     act       moves.ts starts the next stage (stages.ts), stores the change, or withdraws it
 *
 * A window is a range of seconds that ends now. The baseline is the traffic before the change. The control group consists of gateways
 * without the change. A regression is a significant and lasting difference from the control group or, without one, from the baseline.
 *
 * The Raft log has the stage and its gateways. The leader keeps the stage's traffic in memory, so a new leader restarts the stage.
 *
 * What must never happen: a change passes its first stage untested; a ban waits for a rollout; a rollout and its staged change
 * disagree; a withdrawal leaves no line in the history.
 */

import { setTimeout as pause } from 'node:timers/promises'
import type { RuleBook } from '../../changes/rule-book.ts'
import { messageOf } from '../../lib/error-message.ts'
import type { Origin } from '../../model/history/api-types.ts'
import { authorText } from '../../model/history/words.ts'
import { isUnderWay, type PromoteRequest } from '../../model/rollouts/api-types.ts'
import type { Trial, Trials } from '../../model/rollouts/trials.ts'
import { onBeat } from '../../os/beat.ts'
import type { Cancel } from '../../os/clock.ts'
import { startClusterJob } from '../../platform/cluster-job.ts'
import { cachedUntilChange, catchUp, type RecordFeed } from '../../platform/records.ts'
import type { Replay } from '../explain/feature.ts'
import type { Agent } from '../feature.ts'
import { Driver } from './driver.ts'
import type { RankQuestion, Standing } from './edge-ranks.ts'
import { Moves } from './moves.ts'
import { NameProbes } from './name-probes.ts'
import { candidateOf, Observer } from './observer.ts'
import { siteOf } from './outcomes.ts'
import { probedAt } from './probes.ts'
import { problemsOf, type RolloutProblem } from './problems.ts'
import { isServing, type OwnGateway, ownSample, type Sample, type Span } from './sample.ts'
import { stagerOf } from './stager.ts'
import { scoreOf } from './stages.ts'
import { ownStatuses } from './statuses.ts'
import { readRollouts, type StoredRollout } from './store.ts'

export interface RolloutsOptions extends Omit<OwnGateway, 'config'> {
  readonly book: RuleBook
  readonly trials: Trials | null
  readonly replay: Replay | null
  readonly feed: RecordFeed
}

/** An operator promotes or aborts a rollout. */
export interface Operator {
  readonly origin: Origin
  may(rollout: StoredRollout): boolean
}

/** The message is for the operator. */
export class RolloutRefusal extends Error {
  override readonly name = 'RolloutRefusal'
  readonly code: 'NOT_FOUND' | 'CONFLICT' | 'FORBIDDEN'

  constructor(code: RolloutRefusal['code'], message: string) {
    super(message)
    this.code = code
  }
}

const REFRESH_MS = 500
const ATTEMPTS = 3
/** An edge waits this long for the record of a rollout. It is too slow for a stage if its data are older than `FRESH_MS`. */
const RECORD_MS = 1_000
const FRESH_MS = 5_000

export class Rollouts {
  readonly driver: Driver
  /** The rollouts as this member has last read them, the newest first. */
  known: readonly StoredRollout[] = []
  /** The token of the last admin or monitor who has asked. Only agents that do not authenticate each other need it. */
  token: string | null = null
  readonly #agent: Agent
  readonly #own: OwnGateway
  readonly #moves: Moves
  readonly #names: NameProbes | null
  readonly #read: () => Promise<{ all: readonly StoredRollout[]; trial: Trial | null }>

  constructor(agent: Agent, { book, trials, replay, feed, ...own }: RolloutsOptions) {
    const { config, node, peers, clock, logger, gather } = agent
    const gatewaysIn = (group: string | null): string[] =>
      gather.names().filter(name => book.groups.isIn(name, group))
    this.#agent = agent
    this.#own = { ...own, config }
    const { siteProbes } = own.traffic.monitor
    this.#names = siteProbes
      ? new NameProbes({ book, node: config.nodeId, siteProbes, clock })
      : null
    this.#read = cachedUntilChange(feed, async () => {
      const trial = (await trials?.current()) ?? null
      this.known = await readRollouts(node)
      return { all: this.known, trial }
    })
    const moves = new Moves({ node, book, trials, clock, logger })
    const observer = new Observer({
      node,
      clock,
      gather,
      own: (id, spans, askedAt) => this.sample(id, spans, askedAt),
      ownStanding: question => this.#standing(question),
      token: () => (peers.send === null ? this.token : null),
    })
    this.#moves = moves
    this.driver = new Driver({
      node,
      book,
      trials,
      replay,
      moves,
      observer,
      clock,
      gatewaysIn,
      read: this.#read,
    })
    book.staged.stager = stagerOf({ node, book, moves, clock, gatewaysIn })
  }

  start(): Cancel {
    const { node, clock, logger } = this.#agent
    const stops = [
      startClusterJob({
        name: 'rollouts',
        node,
        clock,
        logger,
        isWanted: () => this.driver.hasWork(),
        run: ({ signal }) => this.driver.run(signal),
      }),
      onBeat(REFRESH_MS, () => void this.#read().catch(messageOf)),
    ]
    return () => {
      for (const stop of stops) stop()
    }
  }

  async all(): Promise<readonly StoredRollout[]> {
    return (await this.#read()).all
  }

  problems(): RolloutProblem[] {
    return problemsOf(this.known, this.#agent.clock.wallMs())
  }

  /** @throws RolloutRefusal, WriteFailed */
  async sample(
    id: number,
    spans: readonly Span[],
    askedAt: number,
    withProbes = false,
  ): Promise<Sample> {
    const find = async () => (await this.all()).find(each => each.id === id)
    const rollout = (await find()) ?? (await catchUp(this.#agent.node).then(find))
    if (rollout === undefined) throw new RolloutRefusal('NOT_FOUND', `there is no rollout ${id}`)
    const counted = await ownSample(this.#own, rollout, spans, askedAt)
    const failingNames = this.#names?.look(id)
    const counts = Object.keys(counted.outcomes ?? {})
    const statuses = ownStatuses(this.#own.traffic, [...new Set(counts.map(siteOf))])
    const own = { ...counted, statuses, ...(failingNames && { failingNames }) }
    if (!withProbes || !this.#agent.tree.isEdge || !isUnderWay(rollout)) return own
    const { node, sites } = own
    const ports = rollout.of === 'rules' ? sites : null
    const { resultOf } = probedAt({ node, host: sites.address ?? '127.0.0.1', ports })
    const results = await Promise.all(rollout.probes.map(resultOf))
    return {
      ...own,
      probes: results.map(each => (typeof each === 'string' ? each.slice(0, 500) : each)),
    }
  }

  /** Returns this edge's score. Unlike `sample`, it sends no request to the leader, because all edges are asked at once. */
  async #standing({ id, span, now: askedAt }: RankQuestion): Promise<Standing> {
    const find = async () => (await this.all()).find(each => each.id === id)
    const rollout = (await find()) ?? (await pause(RECORD_MS).then(find))
    const { stalenessMs } = this.#agent.node.status()
    if (rollout === undefined || (stalenessMs ?? Infinity) > FRESH_MS) return 'it is behind'
    const own = await ownSample(this.#own, rollout, [span], askedAt)
    if (!own.rules?.hasNginx) return null
    if (!isServing(own)) return 'no nginx applies rules'
    if (own.rules.state === 'behind') return 'it has not applied earlier changes'
    return scoreOf(candidateOf(own, rollout, false), rollout, true)
  }

  promote({ id, all, stage }: PromoteRequest, by: Operator): Promise<StoredRollout> {
    const remark = `promoted by ${authorText(by.origin.author)}`
    return this.#move(id, by, async rollout => {
      if (rollout.state === 'completed') return true
      if (rollout.state === 'withdrawn') throw ended(rollout)
      if (all) return this.#moves.complete(rollout, remark, by.origin)
      if (rollout.stage !== (stage ?? rollout.stage)) return true
      if (rollout.gateways.length > 0) return this.driver.advance(rollout, remark, by.origin)
      const problem = `no gateway has tried rollout ${rollout.id} yet; to send the change to all gateways anyway, add --all`
      throw new RolloutRefusal('CONFLICT', problem)
    })
  }

  abort(id: number | undefined, by: Operator): Promise<StoredRollout> {
    const reason = `aborted by ${authorText(by.origin.author)}`
    return this.#move(id, by, async rollout => {
      if (rollout.state === 'completed') throw ended(rollout)
      return rollout.state === 'withdrawn' || this.#moves.withdraw(rollout, reason, by.origin)
    })
  }

  /**
   * @param move returns false if the leader's job has changed the rollout in the meantime
   * @throws RolloutRefusal, WriteFailed
   */
  async #move(
    wanted: number | undefined,
    by: Operator,
    move: (rollout: StoredRollout) => Promise<boolean>,
  ): Promise<StoredRollout> {
    const { id } = await this.#find(wanted, by)
    for (let attempt = 0; attempt < ATTEMPTS; attempt++)
      if (await move(await this.#find(id, by))) return this.#find(id, by)
    throw new RolloutRefusal('CONFLICT', `rollout ${id} has changed its stage meanwhile; try again`)
  }

  async #find(id: number | undefined, by: Operator): Promise<StoredRollout> {
    await catchUp(this.#agent.node)
    const all = await this.all()
    const found = all.find(each => (id === undefined ? isUnderWay(each) : each.id === id))
    if (found === undefined) {
      const problem = id === undefined ? 'no rollout is under way' : `there is no rollout ${id}`
      throw new RolloutRefusal('NOT_FOUND', `${problem}; see "raft-nginx rollout list"`)
    }
    if (by.may(found)) return found
    const problem = `Permission denied: rollout ${found.id} needs an admin, or the token that has started it`
    throw new RolloutRefusal('FORBIDDEN', problem)
  }
}

function ended({ id, state }: StoredRollout): RolloutRefusal {
  const remedy =
    state === 'completed'
      ? 'has reached all gateways; "raft-nginx undo" reverts a change'
      : 'was withdrawn; make the change again'
  return new RolloutRefusal('CONFLICT', `rollout ${id} ${remedy}`)
}
