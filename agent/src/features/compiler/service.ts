/**
 * The agent's side of the compiler protocol. It sends changes to the compiler, and learns from the
 * compiler's reports what nginx runs.
 */

import { hash, randomUUID } from 'node:crypto'
import type { RuleBook } from '../../changes/rule-book.ts'
import type { PartSource } from '../../compiler/generation-part.ts'
import { PoolRoutes } from '../../compiler/plain-pools.ts'
import {
  type News,
  ONLY_LOOK,
  POLL_MS,
  type Poll,
  type Report,
  type RunningPart,
} from '../../compiler/protocol.ts'
import { conditionsOf } from '../../legacy/model/older-agents.ts'
import { type Condition, condition, messagesOf } from '../../model/gateways/reasons.ts'
import type { GatewayRules } from '../../model/rules/compiled.ts'
import type { NodeApi, NodeStatus } from '../../node/node-api.ts'
import type { Clock } from '../../os/clock.ts'

/** The state of this gateway, according to the compiler and nginx's shared memory. */
export type GatewayState = Omit<GatewayRules, 'conditions' | 'waiting' | 'problem'> & {
  readonly conditions: readonly Condition[]
}

export interface CompilerServiceOptions {
  readonly rules: Pick<
    RuleBook,
    | 'index'
    | 'versions'
    | 'changesSince'
    | 'crowdedLimits'
    | 'current'
    | 'inForce'
    | 'inNginx'
    | 'rowsOf'
    | 'setWorkers'
  >
  readonly part: PartSource | null
  readonly node: Pick<NodeApi<never, unknown>, 'status'>
  readonly settings: Pick<News, 'reload' | 'oldWorkers' | 'oldWorkersMb'>
  readonly siteCount: () => number
  /** Returns why no compiler can connect, or null if one can. */
  readonly noSocket: () => string | null
  readonly clock: Clock
}

/**
 * A compiler that does not poll again within this time after a response is reported as
 * unresponsive. It may just be compiling very many rules.
 */
const LATE_MS = 5_000
/** A compiler that has not polled for this long is considered absent. */
const SILENT_MS = 30_000
/**
 * Added to both timeouts for each site, because the compiler does not poll while it renders all
 * sites and writes their certificates.
 */
const MS_PER_SITE = 10
/** A compiler connects within this time after the agent has started. */
const CONNECT_MS = 2_000
/** Polling interval for conditions that raise no event. */
const RECHECK_MS = 100
/** Maximum time for which rules wait for their certificates. */
const PART_MS = 1_000

const ABSENT =
  'no compiler runs on this host, or it hangs, so the files of nginx do not follow the rules: restart raft-nginx-compiler.service, or run "raft-nginx compiler"'
const UNRESPONSIVE = condition(
  'compiler-unresponsive',
  'the compiler does not respond, so the files of nginx do not follow the rules. If that lasts, it hangs: restart raft-nginx-compiler.service',
)
const BEHIND = condition(
  'agent-behind',
  'the agent has not caught up with its cluster; if that lasts, check that it reaches the leader',
)

export class CompilerService {
  readonly #options: CompilerServiceOptions
  readonly #run = randomUUID()
  readonly #sleepers = new Set<() => void>()
  readonly #startedAt: number
  #report: Report | null = null
  #hasSites: boolean | null = null

  readonly #routes: PoolRoutes
  /** The last reported forms of the sites. nginx keeps running them when the compiler stops. */
  #forms: Report['forms']
  /** The newest index that was seen to be active, including its backends. */
  #backendsIndex = 0
  #heardAt = 0
  #openPolls = 0
  #answeredAt = 0
  #isTrusted = false
  #lastOrder = 0
  #orderers = 0
  /** Number of the waiting callers that want a reload. */
  #reloaders = 0

  constructor(options: CompilerServiceOptions) {
    this.#options = options
    this.#routes = new PoolRoutes(() => options.rules.rowsOf('pool'))
    this.#startedAt = options.clock.now()
  }

  state(): GatewayState {
    const { rules } = this.#options
    const { reload } = this.#options.settings
    const report = this.#freshReport()
    const hasMemory = rules.inNginx().state !== 'off' && report?.hasMemory !== false
    const compiled = report?.compiled ?? null
    const inMemory = hasMemory && report?.isNginxRunning !== false ? rules.inForce() : null
    const crowdedLimits = [...rules.crowdedLimits()]
    return {
      ...this.#activeIndexes(inMemory, compiled),
      compiled,
      written: report?.written ?? null,
      ...sitesOf(report),
      latest: rules.index,
      isSettled: report?.settled === this.#edition(),
      hasMemory,
      ...(crowdedLimits.length > 0 && { crowdedLimits }),
      reload,
      compiler: report === null ? 'absent' : 'running',
      ...(typeof report?.loadedAt === 'number' && { loadedAt: report.loadedAt }),
      ...(report?.hasEdit && { hasEdit: true }),
      ...(report?.capacity && { capacity: report.capacity }),
      conditions: this.#conditions(report),
    }
  }

  /**
   * Plain sites get new backends only by a reload, so until then the rules are not fully active.
   */
  #activeIndexes(
    inMemory: number | null,
    compiled: number | null,
  ): Pick<GatewayRules, 'inForce' | 'exceptBackends'> {
    if (inMemory === null) return { inForce: compiled }
    if (this.#hasCurrentBackends()) {
      this.#backendsIndex = inMemory
      return { inForce: inMemory }
    }
    const inForce = Math.min(inMemory, Math.max(this.#backendsIndex, compiled ?? 0))
    return { inForce, exceptBackends: inMemory }
  }

  #hasCurrentBackends(): boolean {
    const { settings, siteCount } = this.#options
    // nginx may run plain sites from before this agent's start. Only a compiler can tell their backends.
    const isUnknown = this.#hasSites === null && settings.reload === 'auto' && siteCount() > 0
    return !isUnknown && this.#routes.outdated(this.#forms?.plainPools).length === 0
  }

  /** Returns the forms of the sites that nginx runs, or null or undefined if they are unknown. */
  forms(): Report['forms'] {
    return this.#forms
  }

  usage(): Report['usage'] {
    return this.#freshReport()?.usage
  }

  #conditions(report: Report | null): readonly Condition[] {
    if (report === null) return [condition('compiler-absent', this.#options.noSocket() ?? ABSENT)]
    let conditions = conditionsOf(report)
    if (this.#isLate())
      conditions = [UNRESPONSIVE, ...conditions.filter(({ severity }) => severity !== 'problem')]
    if (!this.#isTrusted)
      conditions = [...conditions.filter(({ severity }) => severity !== 'waiting'), BEHIND]
    return conditions
  }

  /** Whether visitors get older certificates than the stored ones until nginx is reloaded. */
  lacksCertificates(): boolean {
    return this.#options.part?.isMissed?.() ?? false
  }

  probeSockets(): Report['probeSockets'] {
    return this.#freshReport()?.probeSockets
  }

  /**
   * Whether a site of this nginx includes a snippet for rules or pools. Null until a compiler has
   * reported it.
   */
  hasSites(): boolean | null {
    return this.#hasSites
  }

  /**
   * Resolves when nginx runs a generation with everything that this node has applied up to `index`,
   * when that has failed, or when the signal aborts. The returned conditions explain a failure.
   */
  async compileNow(index: number, signal: AbortSignal): Promise<GatewayState> {
    const isDone = await this.#give(index, signal, true)
    const state = this.state()
    return isDone === null ? { ...state, isSettled: false, conditions: [BEHIND] } : state
  }

  /**
   * Makes the compiler read nginx's configuration now, with the rules up to `index`. A string says
   * why that failed.
   */
  async audit(index: number, signal: AbortSignal): Promise<NonNullable<Report['audit']> | string> {
    if (this.#freshReport() !== null && !this.#isTrusted) return BEHIND.message
    const isDone = await this.#give(index, signal, false)
    const problem = messagesOf(this.state().conditions, 'problem')
    if (isDone === null) return BEHIND.message
    return (isDone && this.#report?.audit) || problem || 'the compiler is busy: try again'
  }

  /**
   * Sends an order to the compiler and waits for it.
   * @returns whether the order was carried out, or null if this node has not applied the index
   */
  async #give(index: number, signal: AbortSignal, mayReload: boolean): Promise<boolean | null> {
    const { node, rules, clock } = this.#options
    const shouldGiveUp = () =>
      signal.aborted || (!this.#freshReport() && clock.now() > this.#startedAt + CONNECT_MS)
    while (node.status().appliedIndex < index) {
      if (shouldGiveUp()) return null
      await this.#sleep(RECHECK_MS, signal)
    }
    // The rule book logs read errors itself.
    await rules.current().catch(() => {})
    const order = ++this.#lastOrder
    this.#orderers++
    this.#reloaders += Number(mayReload)
    this.wake()
    while (this.#lastDone() < order && !shouldGiveUp()) await this.#sleep(RECHECK_MS, signal)
    this.#orderers--
    this.#reloaders -= Number(mayReload)
    this.wake()
    return this.#lastDone() >= order
  }

  /** Resolves as soon as there is something that the compiler does not have yet. */
  poll(known: Poll, signal: AbortSignal): Promise<News> {
    this.#openPolls++
    return this.#awaitNews(known, signal).finally(() => {
      this.#openPolls--
      this.#answeredAt = this.#options.clock.now()
    })
  }

  async #awaitNews(known: Poll, signal: AbortSignal): Promise<News> {
    const { rules, clock } = this.#options
    this.#heardAt = clock.now()
    const deadline = known.waits ? clock.now() + POLL_MS : 0
    const isDue = (): boolean => clock.now() >= deadline || signal.aborted
    for (;;) {
      // The edition is read first, so that the page is at least as new.
      const edition = this.#edition()
      const order = this.#order()
      const page = await rules.changesSince(known.cursor)
      this.#isTrusted = page !== null
      await this.#awaitPart(signal)
      const isNew =
        page?.cursor !== known.cursor || edition !== known.edition || order !== known.order
      if ((page !== null && isNew) || isDue()) {
        const part = page?.hasMore === false ? await this.#partAfter(known.partDigest) : null
        return { ...this.#settings(), page, edition, part, order }
      }
      if (edition !== this.#edition() || order !== this.#order()) continue
      await this.#sleep(page === null ? RECHECK_MS : deadline - clock.now(), signal)
    }
  }

  takeReport(report: Report): void {
    const { rules, clock } = this.#options
    this.#report = report
    this.#hasSites = report.hasSites ?? this.#hasSites
    this.#forms = report.forms ?? this.#forms
    this.#heardAt = clock.now()
    rules.setWorkers(report.workers)
    if (this.#orderers > 0) this.wake()
  }

  takePart({ digest, report }: RunningPart): void {
    this.#options.part?.setRunning(digest, report)
  }

  /**
   * Called when the compiler has closed its connections. The list of workers that it has verified
   * stays valid.
   */
  forgetReport(): void {
    this.#report = null
    this.#options.part?.setRunning(null, null)
  }

  /** Wakes all waiting polls and orders after a change. */
  wake(): void {
    for (const wake of [...this.#sleepers]) wake()
  }

  #settings(): Omit<News, 'page' | 'edition' | 'part' | 'order'> {
    const { rules, node, settings } = this.#options
    return {
      ...settings,
      fillsMemory: !['off', 'full'].includes(rules.inNginx().state),
      turn: turnOf(node.status()),
      hasReport: this.#report !== null,
    }
  }

  async #awaitPart(signal: AbortSignal): Promise<void> {
    const { part, clock } = this.#options
    const deadline = clock.now() + PART_MS
    while (part?.isComing?.() && clock.now() < deadline && !signal.aborted)
      await this.#sleep(RECHECK_MS, signal)
  }

  async #partAfter(known: string | null): Promise<News['part']> {
    const { part } = this.#options
    const digest = part?.digest() ?? null
    return part === null || digest === null || digest === known ? null : part.content()
  }

  #edition(): string {
    const { rules, part } = this.#options
    return `${rules.index} ${rules.versions} ${part?.digest()}`
  }

  #order(): string | null {
    if (this.#orderers === 0) return null
    return `${this.#run} ${this.#lastOrder}${this.#reloaders === 0 ? ONLY_LOOK : ''}`
  }

  #lastDone(): number {
    const [run, order] = this.#report?.done?.split(' ') ?? []
    return run === this.#run ? Number(order) : 0
  }

  #isLate(): boolean {
    const quietMs = this.#options.clock.now() - Math.max(this.#heardAt, this.#answeredAt)
    return this.#openPolls === 0 && quietMs >= LATE_MS + this.#buildMs()
  }

  #freshReport(): Report | null {
    const quietMs = this.#options.clock.now() - this.#heardAt
    return quietMs < SILENT_MS + this.#buildMs() ? this.#report : null
  }

  #buildMs(): number {
    return MS_PER_SITE * this.#options.siteCount()
  }

  #sleep(ms: number, signal: AbortSignal): Promise<void> {
    return new Promise(resolve => {
      const wake = (): void => {
        cancel()
        signal.removeEventListener('abort', wake)
        this.#sleepers.delete(wake)
        resolve()
      }
      const cancel = this.#options.clock.after(ms, wake)
      signal.addEventListener('abort', wake)
      this.#sleepers.add(wake)
    })
  }
}

function sitesOf(report: Report | null): Pick<GatewayRules, 'reloaded' | 'siteProblems'> {
  const { reloaded, siteProblems = [] } = report ?? {}
  return {
    ...(reloaded !== undefined && { reloaded }),
    ...(siteProblems.length > 0 && { siteProblems }),
  }
}

/**
 * Returns this node's position in the reload order, from 0 to 1. Edges are too many to number, so
 * each derives its position from its name.
 */
function turnOf({ id, members, edge }: NodeStatus): number {
  if (edge) return hash('sha256', id, 'buffer').readUInt16BE() / 2 ** 16
  return members.filter(member => member.id < id).length / Math.max(1, members.length)
}
