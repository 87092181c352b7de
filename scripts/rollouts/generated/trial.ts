/**
 * Sends generated changes out in stages on a real cluster, each on a site of its own.
 *
 * A cluster has one rollout at a time, and a harmless one takes minutes. So a batch of changes goes out as one file. When the leader
 * withdraws it and names a site, that change counts as stopped, and the file goes out again without it. What is left completes.
 */
import { mkdirSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { Prng } from '../../../agent/src/lib/pure/prng.ts'
import type { SiteSpec } from '../../../agent/src/sites/model/sites/site.ts'
import type { Rollout, RolloutList } from '../../../agent/src/sites/model/stages/api-types.ts'
import { type Ran, run } from '../../../agent/test/cli/harness.ts'
import { CALM, type Owner, startCluster } from '../../../agent/test/whole-cluster/harness.ts'
import { agentUrl, type NodePlace } from '../../lib/layout.ts'
import { until } from '../../lib/until.ts'
import { type Backends, startBackends } from './backends.ts'
import { localSpec, type Mutation, SITE_NAME, type Surroundings } from './mutations.ts'
import { Stalls } from './stalls.ts'
import { type Exposure, type Harm, harmIn, judgedOf, PATIENCE_MS, Visitors } from './visitors.ts'

export interface TrialOptions {
  readonly seed: number
  readonly gateways: number
  /** requests a second for each site, at all gateways together */
  readonly rate: number
  /** sites side by side */
  readonly batch: number
  readonly stageSeconds: number
}

export interface Result {
  readonly label: string
  /**
   * - foreseen: the replay of recent requests has withdrawn the change before any gateway got it.
   * - invalid: no cluster would store the site as it is before or after.
   */
  readonly end: 'completed' | 'foreseen' | 'stopped' | 'stopped late' | 'invalid'
  readonly reason: string
  readonly harm: Harm | null
  /** Whether any page has worked before the change. */
  readonly wasServing: boolean
  readonly isDeliberate: boolean
}

interface Subject {
  readonly name: string
  readonly mutation: Mutation
  readonly exposures: Exposure[]
}

/** The leader needs three steps of 10 s to know a site's usual traffic. */
const WARM_UP_MS = 45_000
/** A withdrawal during longer stalls counts neither for stages nor against them. */
const STALLED_MS_MAX = 5_000

export class Trial {
  readonly #options: TrialOptions
  readonly #nodes: readonly NodePlace[]
  readonly #around: Surroundings & Backends
  readonly #stalls: Stalls
  readonly #visitors = new Map<string, Visitors>()
  readonly #random: Prng
  #sites = 0

  static async start(owner: Owner, options: TrialOptions): Promise<Trial> {
    const shape = { nodes: options.gateways, peers: 'tls', compiler: 'auto' } as const
    const { nodes } = await startCluster(owner, shape, CALM)
    const directory = join(dirname(nodes[0]?.directory ?? ''), 'www')
    mkdirSync(directory, { recursive: true })
    const trial = new Trial(
      options,
      nodes,
      { ...(await startBackends(owner)), directory },
      new Stalls(owner),
    )
    owner.teardown(() => {
      for (const visitors of trial.#visitors.values()) visitors.stop()
    })
    return trial
  }

  private constructor(
    options: TrialOptions,
    nodes: readonly NodePlace[],
    around: Surroundings & Backends,
    stalls: Stalls,
  ) {
    this.#options = options
    this.#nodes = nodes
    this.#around = around
    this.#stalls = stalls
    this.#random = new Prng(options.seed)
  }

  async run(mutations: readonly Mutation[], report: (result: Result) => void): Promise<void> {
    const waiting = [...mutations]
    while (waiting.length > 0) {
      const batch = waiting.splice(0, this.#options.batch).map((mutation): Subject => {
        return { name: `s${++this.#sites}.example`, mutation, exposures: [] }
      })
      for (let refusal = await this.#refusalOf(batch); refusal !== null;) {
        const named = batch.findIndex(({ name }) => name === SITE_NAME.exec(refusal ?? '')?.[0])
        const [odd] = batch.splice(named, 1) as [Subject]
        const reason = await this.#refusalOf([odd])
        // Two sites cannot both catch all names, for example.
        if (reason === null) waiting.push(odd.mutation)
        else report(this.#resultOf(odd, 'invalid', reason))
        refusal = batch.length === 0 ? null : await this.#refusalOf(batch)
      }
      if (batch.length > 0) await this.#runBatch(batch, report)
    }
  }

  async #runBatch(batch: readonly Subject[], report: (result: Result) => void): Promise<void> {
    await this.#warmUp(batch)
    const scored: Promise<void>[] = []
    const stored = new Set<Subject>()
    const files = [batch]
    for (let file = files.shift(); file !== undefined; file = files.shift()) {
      const rollout = await this.#stage(batch, file, stored)
      const named = file.filter(({ name }) => name === SITE_NAME.exec(rollout.reason)?.[0])
      const isCompleted = rollout.state === 'completed'
      const ended = isCompleted || file.length === 1 ? file : named
      const rest = file.filter(subject => !ended.includes(subject))
      const half = ended.length === 0 ? rest.length >> 1 : 0
      files.unshift(...[rest.slice(0, half), rest.slice(half)].filter(part => part.length > 0))
      if (isCompleted) for (const subject of file) stored.add(subject)
      const score = async (subject: Subject): Promise<void> => {
        // Responses are still on their way.
        await pause(PATIENCE_MS)
        report(this.#resultOf(subject, endOf(rollout), rollout.reason))
        this.#visitors.get(subject.name)?.stop()
        this.#visitors.delete(subject.name)
      }
      scored.push(...ended.map(score))
    }
    await Promise.all(scored)
  }

  #resultOf({ name, mutation, exposures }: Subject, end: Result['end'], reason: string): Result {
    const { label, isDeliberate = false } = mutation
    const { visits = [] } = this.#visitors.get(name) ?? {}
    const undisturbed = visits.filter(({ at }) => this.#stalls.within(at, at + PATIENCE_MS) === 0)
    const judged = judgedOf(undisturbed, exposures)
    const harm = harmIn(judged, exposures)
    return { label, end, reason, harm, wasServing: judged.length > 0, isDeliberate }
  }

  async #warmUp(batch: readonly Subject[]): Promise<void> {
    const { rate } = this.#options
    await this.#apply(batch, [], [])
    const roots = (await this.#cli(['cert', 'root'])).stdout
    await until('the gateways have loaded the sites', async () => {
      await pause(500)
      return !(await this.#cli(['site', 'list'])).stdout.includes('on its way')
    })
    for (const { name: site, mutation } of batch) {
      const random = new Prng(this.#random.next())
      const isTls = mutation.before.tls !== 'off'
      this.#visitors.set(
        site,
        new Visitors({ site, isTls, nodes: this.#nodes, rate, random, roots }),
      )
    }
    await pause(WARM_UP_MS)
  }

  /** A rollout that waits for a person is aborted, and keeps its reason. */
  async #stage(
    batch: readonly Subject[],
    file: readonly Subject[],
    stored: ReadonlySet<Subject>,
  ): Promise<Rollout> {
    const { id: last = 0 } = (await this.#newest()) ?? {}
    this.#around.deploy(Object.fromEntries(file.map(each => [each.name, each.mutation.label])))
    const staging = ['--stage-time', `${this.#options.stageSeconds}`]
    const { stderr } = await this.#apply(batch, [...file, ...stored], staging)
    const rollout = await this.#newest()
    if (rollout === undefined || rollout.id === last) throw new Error(`no rollout: ${stderr}`)
    if (rollout.endedAt === null) await this.#cli(['rollout', 'abort'])
    const { startedAt: from, state, endedAt, gateways } = rollout
    // A withdrawn change does harm until nginx has dropped it.
    const to = state === 'completed' ? (endedAt ?? from) : Date.now()
    const stalledMs = this.#stalls.within(from, to)
    if (state !== 'completed' && stalledMs > STALLED_MS_MAX) {
      console.error(
        `the machine stood still for ${stalledMs} ms, so this is tried again: ${rollout.reason}`,
      )
      return this.#stage(batch, file, stored)
    }
    for (const { exposures } of file) exposures.push({ from, to, gateways })
    return rollout
  }

  async #refusalOf(batch: readonly Subject[]): Promise<string | null> {
    for (const changed of [[], batch]) {
      const { code, stderr } = await this.#apply(batch, changed, ['--preview'])
      if (code === 1 || code === 2) return stderr.trim().split('\n').slice(0, 2).join(' ')
    }
    return null
  }

  #apply(batch: readonly Subject[], changed: readonly Subject[], more: string[]): Promise<Ran> {
    const sites = batch.flatMap(subject => {
      const { name, mutation } = subject
      const spec = changed.includes(subject) ? mutation.after : mutation.before
      return spec === null ? [] : [[name, localSpec(spec, name, this.#around)] as const]
    })
    // The cluster's CA exists only while a site needs it.
    const idle: SiteSpec = { respond: { status: 204 } }
    const file = {
      name: 'generated',
      pools: { web: { servers: this.#around.stable } },
      sites: { 'idle.example': idle, ...Object.fromEntries(sites) },
    }
    const flags = ['--force', '--allow-removal', '--wait', '10', ...more]
    return this.#cli(['apply', '-', ...flags], JSON.stringify(file))
  }

  async #newest(): Promise<Rollout | undefined> {
    const { stdout } = await this.#cli(['rollout', 'list', '--json'])
    return (JSON.parse(stdout) as RolloutList).rollouts[0]
  }

  #cli(words: readonly string[], stdin = ''): Promise<Ran> {
    return run(['-e', this.#nodes.map(agentUrl).join(), '--timeout', '60', ...words], { stdin })
  }
}

function endOf({ state, stage, gateways, reason }: Rollout): Result['end'] {
  if (state === 'completed') return state
  if (gateways.length === 0 && reason.includes('--stage-expect')) return 'foreseen'
  return stage === 1 ? 'stopped' : 'stopped late'
}
