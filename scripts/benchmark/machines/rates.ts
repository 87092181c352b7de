/**
 * Writes a second. Each case has a cluster of its own, and all get the same loads in turns, so that none is warmer than
 * another. Each repetition has its own ratio.
 */

import { join } from 'node:path'
import { ROOT } from '../../lib/layout.ts'
import { machineOf } from '../../lib/machine-path.ts'
import { inRounds, median, medianOf, range, table, thousands } from '../figures.ts'
import { type Job, type JobResult, rateOf, serverCpuOf } from '../load/job.ts'
import { AgentCluster } from '../servers/agents.ts'
import type { Session } from '../session.ts'
import { ratioText, verdict } from '../sites/report.ts'
import { deploy, MODULES, Orders } from './deployments.ts'
import type { Part } from './part.ts'

interface Options {
  readonly seconds: number
  readonly repetitions: number
  readonly concurrency: number
  readonly nginx: boolean
  readonly megabytes: readonly number[]
}

interface Case {
  readonly label: string
  /** the value of `--machine`; default: a cluster with keys */
  readonly machine?: string
  readonly prepare?: (cluster: AgentCluster) => Promise<unknown>
  /** default: the load writes keys */
  readonly post?: Job['post']
  /** the least ratio of its rate to that of another case */
  readonly must?: { readonly ratio: number; readonly of: Case }
}

const HONO_COUNTER = join(ROOT, 'agent/examples/2-counter/counter.ts')
const INCREMENT = { path: '/fsm/counter/increment', body: '{}' }
const KEYS: Case = { label: 'keys' }
const KEY_LOAD = { load: 'writes', keys: 10_000, valueBytes: 100 } as const
const PORTS_PER_CLUSTER = 100
/** In multiples of the measured time: once for each cluster, and before each measurement. */
const WARM_UP = { FIRST: 3, EACH: 0.25 }

export function measureWrites(session: Session, options: Options): Promise<Part> {
  const deploying = (file: string) => async (cluster: AgentCluster) =>
    deploy(await cluster.leaderNode(), file)
  const atStart: Case = {
    label: 'Hono routes, by `init --machine`',
    machine: machineOf(HONO_COUNTER),
    post: INCREMENT,
  }
  return compare(session, options, [
    KEYS,
    atStart,
    {
      label: 'Hono routes, deployed',
      prepare: deploying(HONO_COUNTER),
      post: INCREMENT,
      must: { ratio: 1, of: atStart },
    },
    {
      label: 'the short form, deployed',
      prepare: deploying(join(MODULES, 'short-counter.ts')),
      post: INCREMENT,
      must: { ratio: 0.6, of: KEYS },
    },
  ])
}

export function measureIdle(session: Session, options: Options): Promise<Part> {
  const megabytes = Math.max(...options.megabytes)
  const ordersIn = (cluster: AgentCluster): Orders => new Orders(() => cluster.leaderNode())
  const must = { ratio: 0.95, of: KEYS }
  return compare(session, options, [
    KEYS,
    { label: 'keys in a second cluster, as a control' },
    { label: 'keys beside an idle module', prepare: own => ordersIn(own).deployNext(), must },
    {
      label: `keys beside one with ${megabytes} MB of state`,
      prepare: own => ordersIn(own).growTo(megabytes),
      must,
    },
  ])
}

async function compare(session: Session, options: Options, cases: readonly Case[]): Promise<Part> {
  const { seconds, repetitions, concurrency, nginx } = options
  const clusters: AgentCluster[] = []
  for (const { label, machine, prepare } of cases) {
    console.error(`starting: ${label}`)
    const basePort = session.basePort + PORTS_PER_CLUSTER * clusters.length
    const shape = { basePort, nginx, ...(machine && { machine }) }
    const cluster = await AgentCluster.start(session, shape)
    await prepare?.(cluster)
    clusters.push(cluster)
  }
  const load = async ({ label, post }: Case, at: number, share: number): Promise<JobResult> => {
    const aim = await (clusters[at] as AgentCluster).aimAt(nginx ? 'gateway' : 'agent')
    const measureMs = share * seconds * 1_000
    const extent = { kind: 'timed', warmUpMs: WARM_UP.EACH * seconds * 1_000, measureMs } as const
    const job = { ...aim, ...KEY_LOAD, ...(post && { post }), concurrency, extent }
    return session.load.runWithoutErrors(label, job)
  }
  await inRounds(cases, 1, (each, at) => load(each, at, WARM_UP.FIRST))
  const samples = await inRounds(cases, repetitions, (each, at) => load(each, at, 1))

  const others = Math.round(100 * medianOf(samples.flat(), result => result.othersShare))
  const method = `3 nodes; ${concurrency} clients of the leader's ${nginx ? 'nginx' : 'agent'}; ${repetitions} repetitions of ${seconds} s; other processes used ${others} % of the host`
  return { ...reportOf(cases, samples), method }
}

function reportOf(cases: readonly Case[], samples: readonly JobResult[][]): Omit<Part, 'method'> {
  const resultsOf = (each: Case): JobResult[] => samples[cases.indexOf(each)] ?? []
  const ratios = (each: Case, base: Case): number[] =>
    resultsOf(each).map((own, round) => rateOf(own) / rateOf(resultsOf(base)[round] as JobResult))
  const holds = (each: Case): boolean =>
    each.must === undefined || median(ratios(each, each.must.of)) >= each.must.ratio
  const rows = cases.map(each => {
    const { label, must } = each
    return [
      label,
      thousands(medianOf(resultsOf(each), rateOf)),
      ratioText(median(ratios(each, KEYS))),
      thousands(medianOf(resultsOf(each), serverCpuOf)),
      ...(must ? [`≥ ${must.ratio} × ${must.of.label}`, verdict(holds(each))] : ['', '']),
    ]
  })
  const spreads = cases.slice(1).map(each => {
    const base = each.must?.of ?? KEYS
    const all = ratios(each, base)
    return `- ${each.label}, against ${base.label}: ${ratioText(median(all))}; the repetitions had ${range(all).map(ratioText).join(' to ')}.`
  })
  const head = ['what is written', 'writes/s', 'against keys', 'CPU µs a write', 'must', '']
  return { text: `${table([head, ...rows])}\n\n${spreads.join('\n')}`, holds: cases.every(holds) }
}
