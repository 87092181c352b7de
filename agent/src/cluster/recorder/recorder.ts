/**
 * Records what happens on this node, whether or not its site manager runs. Twice a second it
 * checks which alerts apply ("conditions"), and notes elections and restarts ("marks"). Every 10
 * seconds it closes a "step" of request counts. It sends nothing by itself: other agents fetch its
 * `report` from `GET /v1/fleet/self`.
 */

import { register } from 'prom-client'
import { onBeat } from '../../lib/os/beat.ts'
import type { Cancel } from '../../lib/os/clock.ts'
import { quantileOf } from '../../lib/pure/histogram.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import {
  ALERT_LIMITS,
  type DataDirectories,
  evaluateAlerts,
  type NodeAlertFacts,
  notReadyReason,
} from '../../platform/conditions.ts'
import type { Absences } from '../../platform/offers.ts'
import type {
  SiteManager,
  SiteManagerPart,
  SiteManagerState,
} from '../../server/site-manager/interface.ts'
import type { EdgeStatus, NodeApi, NodeStatus } from '../../store/api/node-api.ts'
import type { CopyProblem } from '../../store/node/copy-problems.ts'
import { alertNamed } from '../../types/alerts.ts'
import type { NodeProblem, ProblemsByFeature } from '../../types/problems.ts'
import { OTHER_NAME, STEP_MS } from '../../types/recording.ts'
import { ClientRequests } from './client-requests.ts'
import { LastHourStore } from './own-hour.ts'
import { findSplits, type ListedNode, SPLIT_CHECK_MS } from './split-watch.ts'

export interface RecorderOptions {
  readonly node: Pick<NodeApi<never, unknown>, 'status' | 'metrics'>
  readonly version: string
  /** The setting `nodes`. */
  readonly listed?: readonly ListedNode[]
  /** The part of the agent that provides memory reads, or null if they are off. */
  readonly edgeCache: { status(): { readonly state: string; readonly index: number | null } } | null
  readonly roster: { readonly size: number }
  readonly siteManager: Pick<SiteManager, 'state' | 'facts'>
  /** The problems that the store's features report. An entry is missing if its feature is off. */
  problems?(): ProblemsByFeature
}

const NO_SITE_MANAGER_PART: SiteManagerPart = {
  state: { structure: null, rules: null, nginx: 'unknown' },
  conditions: [],
}
const TICK_MS = 500
const DAY_MS = 86_400_000
const STEPS_A_MINUTE = 60_000 / STEP_MS

/** The node's cumulative counters at the end of a step. */
interface CounterSample {
  readonly leaderChanges: number
  /** The histogram of the times for writes to the Raft log. */
  readonly persists: readonly number[]
}

export class Recorder {
  readonly requests = new ClientRequests(
    id => this.#status()?.members.some(member => member.id === id) ?? false,
  )
  absences: Absences = { leaderlessSince: null, unlinkedSince: new Map() }
  readonly #options: RecorderOptions
  /** The steps and marks of the last hour. */
  #hour = new LastHourStore(null)
  #directories: DataDirectories | null = null
  #timers: readonly Cancel[] = []
  #stepBeganAt = Date.now()
  /** The last term in which a leader was seen. Null before the first observation. */
  #term: number | null = null
  #conditions: NodeProblem[] = []
  #siteManagerFailure: { readonly restarts: number; readonly at: number } | null = null
  #splits: readonly CopyProblem[] = []
  #siteManagerPart = NO_SITE_MANAGER_PART
  #samples: readonly CounterSample[] = []

  constructor(options: RecorderOptions) {
    this.#options = options
  }

  /** @param hourFile keeps the last hour across a restart */
  start(hourFile: string | null = null, directories: DataDirectories | null = null): void {
    this.#directories = directories
    this.#hour = new LastHourStore(hourFile)
    this.#timers = [
      onBeat(TICK_MS, () => void this.#observe()),
      onBeat(SPLIT_CHECK_MS, () => void this.#lookForSplits()),
    ]
  }

  stop(): Promise<void> {
    for (const cancel of this.#timers) cancel()
    this.#endStep(Date.now())
    return this.#hour.close()
  }

  /**
   * Returns this node's report, as it is sent to other agents.
   * @param after only steps that began after this time are included, so `Infinity` leaves all out
   */
  async report(after: number): Promise<object> {
    const { node, version, edgeCache } = this.#options
    const disk = await readDiskSpace()
    await this.#observe()
    // Wait until the last hour has been read from its file, and has the latest additions.
    await this.#hour.settled

    const status = node.status()
    const now = Date.now()
    const { steps, marks } = this.#hour.recording
    const { role, term, commitIndex, appliedIndex, stalenessMs, ready, leader } = status
    const memoryReads = edgeCache?.status()
    return {
      node: status.id,
      now,
      status: {
        role,
        term,
        commitIndex,
        appliedIndex,
        stalenessMs,
        ready,
        version,
        edge: memoryReads ? { state: memoryReads.state, index: memoryReads.index } : null,
        ...this.#siteManagerPart.state,
        leader,
        startedAt: now - status.uptimeMs,
        disk,
        // `OTHER_NAME` is the entry that sums up further host names.
        hosts: [...this.requests.hosts.byName.keys()].filter(name => name !== OTHER_NAME).sort(),
      },
      conditions: this.#allConditions(),
      // On a leader, these are the numbers of log entries that the peers have not confirmed.
      lags: [...node.metrics().peers],
      steps: steps.filter(({ at }) => at > after),
      marks,
    }
  }

  /** This node's place in the tree of edges. Undefined if this node is a member. */
  get edgeStatus(): EdgeStatus | undefined {
    return this.#options.node.status().edge
  }

  get siteManagerState(): SiteManagerState {
    return this.#options.siteManager.state()
  }

  tree(): object {
    return { edges: this.#options.roster.size, ...this.edgeStatus }
  }

  /** Returns the conditions about this node's own disk, data, certificate, site manager and config sync. */
  healthProblems(): NodeProblem[] {
    return this.#allConditions().filter(({ alert }) => alertNamed(alert)?.source === 'health')
  }

  /** Returns the problems of the alert `RaftNginxNodeCopy`. */
  copyProblems(status: NodeStatus | null = this.#status()): CopyProblem[] {
    return [...(status?.copies ?? []), ...this.#splits]
  }

  async #lookForSplits(): Promise<void> {
    const status = this.#status()
    if (status !== null) this.#splits = await findSplits(status, this.#options.listed ?? [])
  }

  #allConditions(): NodeProblem[] {
    return [...this.#conditions, ...this.#siteManagerPart.conditions]
  }

  /** Returns the node's status, or null until the node has started. */
  #status(): NodeStatus | null {
    return parsedOrNull(() => this.#options.node.status())
  }

  /** Ends the current step if its time is over, and updates the marks and conditions. */
  async #observe(): Promise<void> {
    const diskShort = await readGauge('raft_nginx_disk_short')
    const freeBytes = await readGauge('raft_nginx_disk_free_bytes')
    const expirySeconds = await readGauge('raft_nginx_peer_certificate_expiry_timestamp_seconds')
    const status = this.#status()
    const now = Date.now()
    if (status === null) return

    if (Math.floor(now / STEP_MS) !== Math.floor(this.#stepBeganAt / STEP_MS)) {
      this.#endStep(now)
      this.#sampleCounters()
    }
    this.#noteChanges(status, now)

    const facts = {
      ...status,
      ...this.#recentFigures(),
      ...this.#observeSiteManager(now),
      features: this.#options.problems?.() ?? {},
      notReadyReason: notReadyReason(status),
      // On an edge, `notReady` is a getter, so `...status` above does not copy it.
      notReady: status.notReady,
      clock: status.clock,
      copies: this.copyProblems(status),
      slowWriteMs: this.#options.node.metrics().slowWriteMs,
      // Here `edge` is set only if this node is an edge.
      edgeProblem: status.edge?.problem?.message,
      isDiskShort: diskShort === 1,
      freeBytes,
      directories: this.#directories,
      ...(expirySeconds !== null && { certificateDays: (expirySeconds * 1000 - now) / DAY_MS }),
    }
    this.#conditions = evaluateAlerts(facts, this.#conditions, now)
  }

  /** Takes the site manager's part of the report, and returns the facts about the site manager itself. */
  #observeSiteManager(now: number): Pick<NodeAlertFacts, 'fleet' | 'siteManagerFailedMinutes'> {
    const fleet = this.siteManagerState
    // The last part of a site manager that is away may no longer be true.
    const facts = fleet.state === 'running' ? this.#options.siteManager.facts() : null
    this.#siteManagerPart = facts?.part ?? NO_SITE_MANAGER_PART

    const { restarts } = fleet
    if (restarts > (this.#siteManagerFailure?.restarts ?? 0))
      this.#siteManagerFailure = { restarts, at: now }
    if (this.#siteManagerFailure === null) return { fleet }
    return { fleet, siteManagerFailedMinutes: (now - this.#siteManagerFailure.at) / 60_000 }
  }

  /** Records a restart or an election, and since when the leader or a peer has been missing. */
  #noteChanges({ id, leader, term, uptimeMs, links }: NodeStatus, now: number): void {
    if (this.#term === null)
      this.#hour.add({ steps: [], marks: [{ kind: 'restart', at: now - uptimeMs, node: id }] })
    this.#term ??= 0
    if (leader !== null && term !== this.#term) {
      this.#term = term
      this.#hour.add({ steps: [], marks: [{ kind: 'election', at: now, node: leader, term }] })
    }

    const { leaderlessSince, unlinkedSince } = this.absences
    const unlinked = links.filter(({ connected }) => !connected)
    this.absences = {
      leaderlessSince: leader === null ? (leaderlessSince ?? now) : null,
      unlinkedSince: new Map(unlinked.map(({ peer }) => [peer, unlinkedSince.get(peer) ?? now])),
    }
  }

  #endStep(now: number): void {
    const { gateways, hosts } = this.requests
    const step = { at: this.#stepBeganAt, gateways: gateways.endStep(), hosts: hosts.endStep() }
    this.#stepBeganAt = now
    if (step.hosts.length > 0) this.#hour.add({ steps: [step], marks: [] })
  }

  /**
   * Records the node's cumulative counters. The samples are kept for the longest period over which
   * an alert is computed.
   */
  #sampleCounters(): void {
    const { leaderChanges, persistSeconds } = this.#options.node.metrics()
    const kept = this.#samples.slice(-ALERT_LIMITS.leaderChangesMinutes * STEPS_A_MINUTE)
    this.#samples = [...kept, { leaderChanges, persists: persistSeconds.counts() }]
  }

  /**
   * Returns the number of leader changes in the last 15 minutes, and the latency of log writes in
   * the last 5 minutes. The latency is 0 during the agent's first 5 minutes, because a few writes
   * give no reliable percentile.
   */
  #recentFigures(): { leaderChanges?: number; persistP99?: number } {
    const oldest = this.#samples[0]
    const newest = this.#samples.at(-1)
    if (oldest === undefined || newest === undefined) return {}
    const before = this.#samples.at(-1 - ALERT_LIMITS.persistMinutes * STEPS_A_MINUTE) ?? newest
    const persists = newest.persists.map((count, bucket) => count - (before.persists[bucket] ?? 0))
    return {
      leaderChanges: newest.leaderChanges - oldest.leaderChanges,
      persistP99: quantileOf(0.99, persists) ?? 0,
    }
  }
}

/**
 * Reads a gauge of `/metrics`, so that the conditions agree with Prometheus. Returns null if this
 * agent has no such gauge.
 */
async function readGauge(name: string): Promise<number | null> {
  return (await register.getSingleMetric(name)?.get())?.values[0]?.value ?? null
}

async function readDiskSpace(): Promise<{ freeBytes: number; sizeBytes: number } | null> {
  const freeBytes = await readGauge('raft_nginx_disk_free_bytes')
  const sizeBytes = await readGauge('raft_nginx_disk_size_bytes')
  return freeBytes === null || sizeBytes === null ? null : { freeBytes, sizeBytes }
}
