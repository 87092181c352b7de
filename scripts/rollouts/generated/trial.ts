/**
 * Sends generated changes out in stages on a real cluster, each on a site of its own.
 *
 * A cluster has one rollout at a time, and a harmless one takes minutes. So a batch of changes goes out as one file. When the leader
 * withdraws it and names a site, that change counts as stopped, and the file goes out again without it. What is left completes.
 */
import { once } from 'node:events'
import { mkdirSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { dirname, join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { Prng } from '../../../agent/src/lib/prng.ts'
import type { Rollout, RolloutList } from '../../../agent/src/model/rollouts/api-types.ts'
import type { SiteSpec } from '../../../agent/src/model/sites/site.ts'
import { type Ran, run } from '../../../agent/test/cli/harness.ts'
import { CALM, type Owner, startCluster } from '../../../agent/test/cluster/harness.ts'
import { agentUrl, type NodePlace } from '../../lib/layout.ts'
import { until } from '../../lib/until.ts'
import { type Behaviour, healthy } from './application.ts'
import { localSpec, type Mutation, type Surroundings } from './mutations.ts'
import { type Exposure, type Harm, harmIn, PATIENCE_MS, Visitors } from './visitors.ts'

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
  /** invalid: no cluster would store the site as it is before or after */
  readonly end: 'completed' | 'stopped' | 'stopped late' | 'invalid'
  readonly reason: string
  readonly harm: Harm | null
}

interface Subject {
  readonly name: string
  readonly mutation: Mutation
  readonly exposures: Exposure[]
  /** what its release has seen in this rollout */
  requests: { readonly since: number; count: number } | null
}

/** The leader needs three steps of 10 s to know a site's usual traffic. */
const WARM_UP_MS = 45_000
const SITE_NAME = /s\d+\.example/

export class Trial {
  readonly #options: TrialOptions
  readonly #nodes: readonly NodePlace[]
  readonly #around: Surroundings
  readonly #subjects: Map<string, Subject>
  readonly #visitors = new Map<string, Visitors>()
  readonly #random: Prng
  #sites = 0

  static async start(owner: Owner, options: TrialOptions): Promise<Trial> {
    const shape = { nodes: options.gateways, peers: 'tls', compiler: 'auto' } as const
    const { nodes } = await startCluster(owner, shape, CALM)
    const subjects = new Map<string, Subject>()
    const directory = join(dirname(nodes[0]?.directory ?? ''), 'www')
    mkdirSync(directory, { recursive: true })
    const around = {
      stable: [await serve(owner, healthy), await serve(owner, healthy)],
      next: await serve(owner, nextRelease(subjects)),
      closed: await serve(owner, null),
      directory,
    } as const
    const trial = new Trial(options, nodes, around, subjects)
    owner.teardown(() => trial.#stopVisitors([...subjects.values()]))
    return trial
  }

  private constructor(
    options: TrialOptions,
    nodes: readonly NodePlace[],
    around: Surroundings,
    subjects: Map<string, Subject>,
  ) {
    this.#options = options
    this.#nodes = nodes
    this.#around = around
    this.#subjects = subjects
    this.#random = new Prng(options.seed)
  }

  async *run(mutations: readonly Mutation[]): AsyncGenerator<Result> {
    const waiting = [...mutations]
    while (waiting.length > 0) {
      const batch: Subject[] = []
      const postponed: Mutation[] = []
      while (batch.length < this.#options.batch && waiting.length > 0) {
        const mutation = waiting.shift() as Mutation
        const name = `s${++this.#sites}.example`
        const subject: Subject = { name, mutation, exposures: [], requests: null }
        const reason = await this.#refusalOf([subject])
        if (reason !== null) yield { label: mutation.label, end: 'invalid', reason, harm: null }
        else if ((await this.#refusalOf([...batch, subject])) === null) batch.push(subject)
        else postponed.push(mutation)
      }
      waiting.unshift(...postponed)
      if (batch.length > 0) yield* this.#runBatch(batch)
    }
  }

  async *#runBatch(batch: readonly Subject[]): AsyncGenerator<Result> {
    await this.#warmUp(batch)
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
      // Responses are still on their way.
      await pause(PATIENCE_MS)
      yield* ended.map(subject => this.#resultOf(subject, rollout))
      this.#stopVisitors(ended)
    }
  }

  #resultOf({ name, mutation, exposures }: Subject, { state, stage, reason }: Rollout): Result {
    const harm = harmIn(this.#visitors.get(name)?.visits ?? [], exposures)
    const stopped = stage === 1 ? 'stopped' : 'stopped late'
    return { label: mutation.label, end: state === 'completed' ? state : stopped, reason, harm }
  }

  async #warmUp(batch: readonly Subject[]): Promise<void> {
    const { rate } = this.#options
    for (const subject of batch) this.#subjects.set(subject.name, subject)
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
    for (const subject of file) subject.requests = null
    const staging = ['--stage-time', `${this.#options.stageSeconds}`]
    const { stderr } = await this.#apply(batch, [...file, ...stored], staging)
    const rollout = await this.#newest()
    if (rollout === undefined || rollout.id === last) throw new Error(`no rollout: ${stderr}`)
    if (rollout.endedAt === null) await this.#cli(['rollout', 'abort'])
    const { startedAt: from, state, endedAt, gateways } = rollout
    // A withdrawn change does harm until nginx has dropped it.
    const to = state === 'completed' ? (endedAt ?? from) : Date.now()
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

  #stopVisitors(subjects: readonly Subject[]): void {
    for (const { name } of subjects) {
      this.#visitors.get(name)?.stop()
      this.#visitors.delete(name)
    }
  }
}

/** One server for all sites: the name in a request says which release it is. */
function nextRelease(subjects: ReadonlyMap<string, Subject>): Behaviour {
  return (request, response) => {
    const subject = subjects.get(SITE_NAME.exec(request.headers.host ?? '')?.[0] ?? '')
    const { release } = subject?.mutation ?? {}
    if (subject === undefined || release === undefined) return healthy(request, response)
    subject.requests ??= { since: performance.now(), count: 0 }
    const seconds = (performance.now() - subject.requests.since) / 1000
    const applies = release.extent(request, seconds, subject.requests.count++)
    return (applies ? release.behaviour : healthy)(request, response)
  }
}

/** @param behaviour null: the port is closed again @returns its address */
async function serve(owner: Owner, behaviour: Behaviour | null): Promise<string> {
  const server = createServer((request, response) => behaviour?.(request.resume(), response))
  // Longer than nginx keeps a connection, so that no request meets one that is closing.
  server.keepAliveTimeout = 120_000
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const { port } = server.address() as AddressInfo
  if (behaviour === null) server.close()
  else owner.teardown(() => server.close().closeAllConnections())
  return `127.0.0.1:${port}`
}
