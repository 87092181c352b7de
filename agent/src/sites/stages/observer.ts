/**
 * Collects, on the leader, what is needed to judge a stage of a rollout. driver.ts calls it.
 *
 * `Observer` asks gateways for a "sample": their state, and their traffic in some spans of seconds
 * (sample.ts). With the samples it ranks the gateways for a stage, and reads the baseline, the
 * traffic before the change. A `TrafficWatch` then samples the stage's gateways and a control group
 * without the change once a second, and gets a verdict from stage-watch.ts.
 *
 * A sample has one "reading" for each span: the request counters by site and pool. The sample's
 * field `outcomes` counts the responses by host name and path, and its field `rules` is the
 * gateway's report on its rules. `gather` is the service that sends queries to members and edges.
 */

import { parseHostPort } from '../../lib/os/sockets.ts'
import {
  byRole,
  type GatewayRequest,
  type Outcome,
  type Query,
} from '../../platform/gather/topic.ts'
import { reasonLines } from '../../types/gateways/progress-text.ts'
import type { Impact } from '../explain/feature.ts'
import type { Condition } from '../model/stages/trials.ts'
import { SETTLE_SECONDS } from '../traffic/feature.ts'
import { Attendance } from './attendance.ts'
import { STEP_SECONDS } from './baseline-rate.ts'
import { TrafficComparison, type TrafficReading } from './comparison.ts'
import type { Intent } from './forecast.ts'
import type { RolloutServices } from './moves.ts'
import { nameVerdict } from './name-probes.ts'
import { StatusCollector } from './outcomes.ts'
import { type OutcomeSides, PathComparison, RedirectTargets } from './path-comparison.ts'
import { createGatewayProber, type GatewayProber, probeAll } from './probes.ts'
import { isServing, SAMPLE_PATH, type Sample, type Span, sample, siteFaults } from './sample.ts'
import type { StreamSubjects } from './sessions.ts'
import { StageJudge, type StageState, type Verdict } from './stage-watch.ts'
import {
  type Candidate,
  edgeRankingQuery,
  isLastStage,
  type RankQuestion,
  rankGateways,
  rankingOf,
  type ScoreOrReason,
} from './stages.ts'
import type { StoredRollout } from './store.ts'

interface ObserverOptions extends RolloutServices {
  /** Returns the sample of this node's own gateway, for the rollout with this id. */
  own(id: number, spans: readonly Span[], askedAt: number): Promise<Sample>
  /** On an edge, returns how well the edge suits a stage (stages.ts). */
  ownStanding(question: RankQuestion): Promise<ScoreOrReason>
  /**
   * Returns the token to send with requests for samples, if the agents do not authenticate each
   * other.
   */
  token(): string | null
}

/**
 * The samples by gateway. A string in place of a sample says why the gateway has sent no sample.
 */
export type Samples = ReadonlyMap<string, Sample | string>

/**
 * Tells whether a gateway of the stage runs the change.
 * @param knownFaults faults of sites that the change has not caused
 */
export type ConditionCheck = (
  node: string,
  response: Sample | string,
  knownFaults: ReadonlySet<string>,
) => Condition | Promise<Condition>

/** What a stage's watch needs to know about the change. */
interface WatchedChange {
  /** The log index of the staged rules. */
  readonly index: number
  readonly conditionOf: ConditionCheck
  /** The differences in traffic that the change is meant to cause. */
  readonly intent: Intent
  /** The predicted effects on recent requests. */
  readonly impacts: readonly Impact[]
  readonly streams: StreamSubjects
  /** Whether an earlier leader has begun the stage. */
  readonly isTakenOver: boolean
}

const SAMPLE_TIMEOUT_MS = 2_000
/** The longer timeout for an edge that must request the `--stage-probe` URLs before it responds. */
const PROBE_TIMEOUT_MS = 5_000
/** The control group has at most this many gateways. */
const CONTROLS_MAX = 8
/**
 * The baseline consists of up to 12 steps of 10 seconds, which are chosen from the last 60 steps.
 */
const BASELINE = { stepSeconds: STEP_SECONDS, steps: 12, stepsBack: 60 }
/**
 * Gateways are ranked by the traffic of this many seconds. A `TrafficWatch` also asks for at most
 * this many seconds at once.
 */
const RECENT_SECONDS = 30
/** After a withdrawal, the gateways may still run the withdrawn change for this long. */
const AFTERMATH_SECONDS = 3

export class Observer {
  readonly #options: ObserverOptions
  readonly #askRanks: Query<RankQuestion, Sample, ScoreOrReason>
  /**
   * The problems with serving sites that members reported before they got the change of the rollout
   * `id`. The change is not blamed for these problems.
   */
  #oldFaults = { id: 0, faults: new Set<string>() }

  constructor(options: ObserverOptions) {
    this.#options = options
    // This defines the query for the ranking. Members respond with a sample, and edges with their
    // "standing": a score, or the reason why they cannot take part.
    this.#askRanks = options.gather.topic<RankQuestion, Sample, ScoreOrReason>({
      own: ({ id, span, now }) => options.own(id, [span], now),
      members: { request: ({ id, span, now }) => sampleRequest(id, [span], now) },
      edges: edgeRankingQuery(options.ownStanding),
    })
  }

  /**
   * The Unix second before which the gateways have counted all requests. nginx buffers its log, so
   * later seconds are incomplete.
   */
  get countedUntil(): number {
    return Math.floor(this.#options.clock.clusterMs() / 1000) - SETTLE_SECONDS
  }

  /**
   * Asks these gateways for a sample. With `withProbes`, an edge also requests the `--stage-probe`
   * URLs.
   */
  async fetchSamples(
    rollout: StoredRollout,
    nodes: readonly string[],
    spans: readonly Span[],
    withProbes = false,
  ): Promise<Samples> {
    const { gather, clock, own, token } = this.#options
    const now = clock.clusterMs()
    const request = {
      ...sampleRequest(rollout.id, spans, now, withProbes),
      token: token(),
      own: () => own(rollout.id, spans, now),
    }
    const responses = nodes.map(async node => {
      const outcome = await gather.ask(node, request)
      return [node, outcome === null ? 'it is no member' : sampleOrReason(outcome)] as const
    })
    return new Map(await Promise.all(responses))
  }

  /**
   * Ranks gateways for a stage. `serving` has the gateways that can take part, the best first.
   * `unfit` has the reasons why the other gateways cannot take part. `gateways` counts the nodes
   * that have, or may have, an nginx.
   */
  async rank(
    rollout: StoredRollout,
    nodes: readonly string[],
  ): Promise<{ readonly serving: string[]; readonly unfit: string[]; readonly gateways: number }> {
    const { gather, clock, token } = this.#options
    const end = this.countedUntil
    const requested = new Set(nodes)
    const { members, edges } = byRole(
      await this.#askRanks(
        { id: rollout.id, span: [end - RECENT_SECONDS, end], now: clock.clusterMs() },
        { token: token(), among: node => requested.has(node) },
      ),
    )
    const edgeRanking = rankingOf(edges, rollout.id)
    const samples = members.map(each => [each.nodes[0], sampleOrReason(each)] as const)

    if (this.#oldFaults.id !== rollout.id) this.#oldFaults = { id: rollout.id, faults: new Set() }
    for (const response of samplesOf(new Map(samples), nodes))
      for (const fault of siteFaults(response, rollout.sites)) this.#oldFaults.faults.add(fault)

    const candidates = samples.flatMap(([node, response]) =>
      typeof response === 'string' || !isServing(response)
        ? []
        : candidateOf(response, rollout, node === gather.self),
    )
    const serving = rankGateways(candidates, rollout, edgeRanking.scored)

    // Collect the reasons of the members that cannot take part.
    const unfit = samples
      .filter(([node]) => !serving.includes(node))
      .map(([node, why]) => `${node}: ${typeof why === 'string' ? why : 'no nginx applies rules'}`)
    const membersWithNginx = samples.filter(
      ([, response]) => typeof response === 'string' || response.rules?.hasNginx,
    )
    return {
      serving,
      unfit: [...unfit, ...reasonLines(edgeRanking.unfit)],
      gateways: membersWithNginx.length + edgeRanking.gateways,
    }
  }

  /**
   * Begins to watch the rollout's current stage.
   * @param others the candidates for the control group: affected gateways that are in no rollout
   * @param earlier all rollouts. The traffic during a withdrawn rollout is left out of the
   * baseline.
   */
  async watch(
    rollout: StoredRollout,
    others: readonly string[],
    earlier: readonly StoredRollout[],
    change: WatchedChange,
  ): Promise<TrafficWatch> {
    const { intent, impacts, streams, isTakenOver } = change
    // `attendance` decides which gateways of the stage are watched, and which absent edges must be
    // replaced.
    const attendance = new Attendance(rollout, node => this.#options.gather.roleOf(node) === 'edge')
    const from = this.countedUntil + SETTLE_SECONDS
    const controls =
      others.length > CONTROLS_MAX
        ? (await this.rank(rollout, others)).serving.slice(0, CONTROLS_MAX)
        : others

    // Read the baseline of both groups.
    const spans = baselineSpans(rollout, earlier)
    const compared = [...attendance.watched, ...controls]
    const baselineSamples = await this.fetchSamples(rollout, compared, spans)
    const baseline = new Map(
      Array.from(baselineSamples, ([node, response]) => {
        const readings = typeof response === 'string' ? [] : response.readings
        return [node, readings.map(reading => reading ?? {})] as const
      }),
    )

    // A removed TCP or UDP site has no sessions to wait for. forecast.ts has looked for its clients.
    const isGone = (subject: string): boolean =>
      streams.has(subject) && intent.endings.get(subject) === 'removed'
    const settings = {
      ...rollout,
      needs: rollout.needs.filter(subjects => !subjects.every(isGone)),
      streams,
      hasProbes: rollout.probes.length > 0,
      isTakenOver,
      // With `of: 'files'`, the rollout carries the nginx files of config sync instead of rules.
      passesWithoutTraffic: rollout.of === 'files' || isLastStage(rollout),
    }
    // Set up the tests: of whole sites and pools, of single paths, and of the pages to which the
    // change redirects. `rollout.expect` has the differences that `--stage-expect` allows.
    const comparison = new TrafficComparison(baseline, { ...settings, endings: intent.endings })
    const outcomes = outcomesOf(baselineSamples, attendance.watched, controls)
    const paths = new PathComparison(outcomes, (site, path) => [
      ...rollout.expect,
      ...intent.signalsAt(site, path),
    ])
    const stage = new StageJudge(settings, comparison, paths, this.#options.clock.now())
    const redirects = new RedirectTargets(impacts, outcomes.changed, rollout.expect)

    // A fault of a site is not blamed on the change if the control group has it too. The last stage
    // has no control group, so it uses the faults that were seen before the change.
    const hasOldFaults = isLastStage(rollout) && this.#oldFaults.id === rollout.id
    const oldFaults = hasOldFaults ? [...this.#oldFaults.faults] : []
    const options = { rollout, controls, stage, redirects, oldFaults, from, attendance }
    return new TrafficWatch(this, { ...options, ...change })
  }

  /**
   * Returns an object that requests the `--stage-probe` URLs from one gateway. The result is null
   * if a member's address is unknown, and undefined if an edge does not respond. A voter is probed
   * at the address that it reports for its sites. Other members are not trusted to report an
   * address, and are probed at their Raft host.
   */
  async proberFor(
    rollout: StoredRollout,
    node: string,
    response: Sample | string | undefined,
  ): Promise<GatewayProber | null | undefined> {
    const member = this.#options.node.status().members.find(({ id }) => id === node)
    if (member === undefined) return this.#edgeProberFor(rollout, node)

    // A sample's `sites` has the address and the ports at which the gateway serves sites.
    const sites = rollout.of === 'rules' && typeof response === 'object' ? response.sites : null
    const host = (member.role === 'voter' && sites?.address) || parseHostPort(member.address)?.host
    return host ? createGatewayProber({ node, host, ports: sites }) : null
  }

  /** An edge has no open port, so it requests the URLs itself and reports the results. */
  async #edgeProberFor(rollout: StoredRollout, node: string): Promise<GatewayProber | undefined> {
    const [response] = samplesOf(await this.fetchSamples(rollout, [node], [], true), [node])
    const resultOf = async (url: string) =>
      response?.probes?.[rollout.probes.indexOf(url)] ?? 'no result'
    return response && { node, resultOf }
  }
}

interface TrafficWatchOptions extends WatchedChange {
  readonly attendance: Attendance
  readonly rollout: StoredRollout
  readonly controls: readonly string[]
  readonly stage: StageJudge
  readonly redirects: RedirectTargets
  /** The problems with serving sites that existed before the change, and are not blamed on it. */
  readonly oldFaults: readonly string[]
  /** The first second that is compared. */
  readonly from: number
}

/** Samples the gateways during one stage, and passes the results to the stage's `StageJudge`. */
export class TrafficWatch {
  /** The judge of the stage. */
  readonly stage: StageJudge
  /** The absent edges that must be replaced, as the last call of `step` has found them. */
  overdue: readonly string[] = []
  readonly #observer: Observer
  readonly #options: TrafficWatchOptions
  readonly #statuses = new StatusCollector()
  /** The first Unix second whose traffic has not been compared yet. */
  #from: number

  constructor(observer: Observer, options: TrafficWatchOptions) {
    this.#observer = observer
    this.#options = options
    this.stage = options.stage
    this.#from = options.from
  }

  /**
   * Takes one sample from each gateway, and returns the verdict on the stage. `now` is in monotonic
   * ms.
   */
  async step(now: number): Promise<Verdict> {
    const { rollout, controls, conditionOf, attendance, index, redirects } = this.#options
    const { watched } = attendance
    const end = this.#observer.countedUntil
    const from = Math.max(this.#from, end - RECENT_SECONDS)
    const spans: Span[] = from < end ? [[from, end]] : []
    const samples = await this.#observer.fetchSamples(rollout, [...watched, ...controls], spans)

    // Find out which gateways run the change, and which of them count for the verdict.
    const controlSamples = samplesOf(samples, controls)
    const controlFaults = controlSamples.flatMap(response => siteFaults(response, rollout.sites))
    const knownFaults = new Set([...this.#options.oldFaults, ...controlFaults])
    const conditionAt = async (node: string) =>
      [node, await conditionOf(node, samples.get(node) ?? '', knownFaults)] as const
    const allConditions = await Promise.all(watched.map(conditionAt))
    const counted = attendance.countedGateways(
      allConditions.flatMap(([node, { kind }]) => (kind === 'loading' ? node : [])),
    )
    // The last stage does not wait for an agent that is not responding. Its gateway gets the stored
    // change when the agent is back.
    const responding = counted.filter(node => typeof samples.get(node) === 'object')
    const gateways = isLastStage(rollout) && responding.length > 0 ? responding : counted

    // `rules.latest` is the log index of the newest rules that a gateway has received.
    const hasReceived = (node: string): boolean =>
      samplesOf(samples, [node]).some(({ rules }) => (rules?.latest ?? 0) >= index)
    const absent = watched.filter(node => !hasReceived(node))
    this.overdue = attendance.trackOverdueEdges(absent, now)

    // Add the new traffic to the comparisons.
    const changed = readingsOf(samples, gateways)
    if (changed.size > 0) {
      const unchanged = readingsOf(samples, controls)
      this.stage.comparison.add({ seconds: end - from, changed, unchanged })
      const outcomes = outcomesOf(samples, gateways, controls)
      this.stage.paths.add(outcomes, end - from)
      redirects.add(outcomes.changed, end - from)
      this.#from = end
    }
    this.#statuses.add(samplesOf(samples, gateways).flatMap(response => response.statuses ?? []))

    // Requests are counted some seconds late, and a stage must not end before its last requests are
    // counted. So each sample is treated as at least `lagMs` old.
    const lagMs = changed.size > 0 || spans.length === 0 ? 1000 * SETTLE_SECONDS : 0
    const conditions = allConditions
      .filter(([node]) => gateways.includes(node))
      .map(([node, condition]) => {
        const ageMs = condition.kind === 'running' ? Math.max(condition.ageMs, lagMs) : 0
        return [node, { ...condition, ageMs }] as const
      })
    const running = conditions.flatMap(([node, { kind }]) => (kind === 'running' ? node : []))
    // Check whether a host name of a changed site has become unreachable.
    const names = nameVerdict(samplesOf(samples, running), controlSamples, rollout.expect)

    const state: StageState = {
      conditions: new Map(conditions),
      names,
      brokenRedirect: redirects.regression(),
      withStatus: finding => this.#statuses.appendStatus(finding),
      probe: () => this.#probe(gateways, samples),
    }
    return this.stage.judge(state, now)
  }

  /**
   * Requests the `--stage-probe` URLs from these gateways. Returns why a request has failed, or
   * null if all have passed.
   */
  async #probe(gateways: readonly string[], samples: Samples): Promise<string | null> {
    const { rollout, controls } = this.#options
    const { probes, expect, of } = rollout
    if (probes.length === 0) return null
    const proberOf = (node: string) => this.#observer.proberFor(rollout, node, samples.get(node))

    const probers = await Promise.all(gateways.map(proberOf))
    if (probers.includes(null)) return 'the address of a gateway is unknown'
    const changed = probers.flatMap(prober => prober ?? [])
    if (changed.length === 0) return 'no edge of the stage has sent the probes'

    // A redirect fails the probe if a gateway without the change serves a page at that URL.
    const control = samplesOf(samples, controls).find(isServing)
    const comparesRedirects = control && of === 'rules' && !expect.includes('redirects')
    const unchanged = comparesRedirects ? await proberOf(control.node) : null
    return probeAll(probes, changed, unchanged ?? null)
  }
}

function sampleRequest(
  id: number,
  spans: readonly Span[],
  now: number,
  withProbes = false,
): GatewayRequest<Sample> {
  const query = `id=${id}&spans=${spans.map(span => span.join('-')).join()}&now=${now}`
  return {
    path: `${SAMPLE_PATH}?${query}${withProbes ? '&probe=1' : ''}`,
    timeoutMs: withProbes ? PROBE_TIMEOUT_MS : SAMPLE_TIMEOUT_MS,
    parse: json => sample.parse(json),
    senderOf: ({ node }) => node,
  }
}

/** `silence` is null after a response. Otherwise it says why the gateway has sent no sample. */
function sampleOrReason({ value, silence }: Outcome<Sample>): Sample | string {
  if (silence === null) return value
  const { reason, status, detail } = silence
  return reason === 'agent-error' && status === null
    ? detail
    : `its agent does not answer: ${detail}`
}

/**
 * Describes a gateway for the ranking. The sample must have the traffic of the last
 * `RECENT_SECONDS`.
 */
export function candidateOf(
  response: Sample,
  { sites }: StoredRollout,
  isLeader: boolean,
): Candidate {
  // Other gateways are preferred to the leader, and to a gateway that already has problems serving
  // the rollout's sites.
  const isUnfit = isLeader || siteFaults(response, sites).length > 0
  const { node, readings } = response
  return { node, reading: readings[0] ?? {}, seconds: RECENT_SECONDS, isUnfit }
}

/** Returns the samples of those nodes that have responded. */
function samplesOf(samples: Samples, nodes: readonly string[]): Sample[] {
  return nodes.map(node => samples.get(node)).filter(response => typeof response === 'object')
}

function readingsOf(samples: Samples, nodes: readonly string[]): Map<string, TrafficReading> {
  return new Map(
    samplesOf(samples, nodes).flatMap(({ node, readings: [reading] }) =>
      reading ? [[node, reading] as const] : [],
    ),
  )
}

function outcomesOf(
  samples: Samples,
  changed: readonly string[],
  unchanged: readonly string[],
): OutcomeSides {
  const readingsAt = (nodes: readonly string[]) =>
    samplesOf(samples, nodes).flatMap(({ outcomes }) => (outcomes ? [outcomes] : []))
  return { changed: readingsAt(changed), unchanged: readingsAt(unchanged) }
}

/** Returns the steps of the baseline, the newest first. */
function baselineSpans({ startedAt }: StoredRollout, earlier: readonly StoredRollout[]): Span[] {
  const { stepSeconds, steps, stepsBack } = BASELINE
  const last = Math.floor((startedAt / 1000 - SETTLE_SECONDS) / stepSeconds) * stepSeconds
  const withdrawn = earlier.filter(({ state }) => state === 'withdrawn')
  const isUndisturbed = ([from, end]: Span): boolean =>
    withdrawn.every(
      rollout =>
        end <= rollout.startedAt / 1000 ||
        from >= (rollout.endedAt ?? 0) / 1000 + AFTERMATH_SECONDS,
    )
  return Array.from({ length: stepsBack }, (_, index): Span => {
    const end = last - index * stepSeconds
    return [end - stepSeconds, end]
  })
    .filter(isUndisturbed)
    .slice(0, steps)
}
