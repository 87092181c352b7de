/** Checks every edge read against the history of the store, while it is written and nginx and agent suffer faults. */

import { setTimeout as sleep } from 'node:timers/promises'
import type { Test } from 'tap'
import { until } from '../../../scripts/lib/until.ts'
import { type HttpAnswer, headerOf, KeepaliveConnection } from '../gateway/keepalive-connection.ts'
import { answerAsAgent } from './edge-reads.ts'
import { type MockEdgeCluster, startMockEdgeCluster } from './mock-edge-cluster.ts'

export interface Extent {
  /** number of reads that nginx answers from its cache */
  readonly reads: number
  readonly readsPerWrite: number
  readonly faultEveryMs: number
}

const READERS = 16
const KEYS = 200
/** If nginx answers nothing for this time, a killed worker has left the shared memory locked. */
const STUCK_MS = 10_000

/** All values that each key has had, the index of each value, and the time at which each entry was written. */
class History {
  readonly #keys = Array.from({ length: KEYS }, () => ({ at: [0], values: [''] }))
  /** Unix ms, by index; the first index is 1 */
  readonly #times = [0]

  write(cluster: MockEdgeCluster, key: number): void {
    const value = `${key} ${this.#times.length}`
    this.#times.push(Date.now())
    const index = cluster.store.write([`key${key}`, value])
    if (index !== this.#times.length - 1) throw new Error(`unexpected index ${index}`)
    this.#keys[key]?.at.push(index)
    this.#keys[key]?.values.push(value)
  }

  count(): number {
    return this.#times.length - 1
  }

  /** The value of the key as of this index, and the index at which it was written. */
  asOf(key: number, index: number): { readonly since: number; readonly value: string } {
    const { at = [], values = [] } = this.#keys[key] ?? {}
    let low = 0
    let high = at.length - 1
    while (low < high) {
      const middle = Math.ceil((low + high) / 2)
      if ((at[middle] ?? 0) <= index) low = middle
      else high = middle - 1
    }
    return { since: at[low] ?? 0, value: values[low] ?? '' }
  }

  /** The time at which the next entry was written; Infinity: there is none yet. */
  replacedAt(index: number): number {
    return this.#times[index + 1] ?? Number.POSITIVE_INFINITY
  }
}

interface Run {
  readonly cluster: MockEdgeCluster
  readonly extent: Extent
  readonly history: History
  readonly wrong: string[]
  readonly faults: Map<string, number>
  over: boolean
  served: number
  byAgent: number
  lost: number
  /** the greatest index that an answer from the cache has stated */
  shown: number
  lastServed: number
}

export function edgeConsistency(t: Test, extent: Extent): void {
  const { reads, readsPerWrite } = extent
  t.test(`${reads} reads during ${reads / readsPerWrite} writes, reloads and kills`, async t => {
    const cluster = await startMockEdgeCluster(t)
    cluster.localAgent.behaviour = answerAsAgent
    const history = new History()
    const counts = { over: false, served: 0, byAgent: 0, lost: 0, shown: 0, lastServed: Date.now() }
    const run: Run = { cluster, extent, history, wrong: [], faults: new Map(), ...counts }
    for (let key = 0; key < KEYS; key++) history.write(cluster, key)
    await cluster.untilCached()
    const faultLoop = causeFaults(run).finally(() => {
      run.over = true
    })
    await Promise.all(Array.from({ length: READERS }, (_, at) => readOn(run, at)))
    await faultLoop
    t.strictSame(run.wrong, [], 'every answer agrees with its stated index and age')
    t.ok(run.served >= reads)
    const kinds = [...run.faults].map(([name, count]) => `${count} × ${name}`).join(', ')
    const others = `${run.byAgent} by the agent, ${run.lost} lost connections`
    t.comment(`${run.served} reads from the cache, ${others}; ${history.count()} writes`)
    t.comment(`faults: ${kinds}`)
    t.ok(run.faults.size >= FAULTS.length, 'every kind of fault has occurred')
    await cluster.untilCached()
  })
}

/** Reads keys over both APIs in turn, and writes as often as `extent` says. */
async function readOn(run: Run, reader: number): Promise<void> {
  const { cluster, extent, history } = run
  const connection = new KeepaliveConnection(cluster.port)
  for (let turn = reader; !run.over; turn += 7) {
    const key = turn % KEYS
    const asRow = turn % 3 === 0
    const floor = run.shown
    const sent = Date.now()
    const answer = await connection.get(`${asRow ? '/v1/kv' : '/key'}/key${key}?stale`)
    if (answer === null) run.lost++
    else if (headerOf(answer.head, 'X-Raft-Served-By') !== 'nginx') run.byAgent++
    else judge(run, { key, asRow, floor, sent }, answer)
    if (answer === null) await sleep(20)
    const due = Math.min(run.served, extent.reads) / extent.readsPerWrite
    if (history.count() < due) history.write(cluster, turn % 11 === 0 ? key : turn % 17)
  }
  connection.close()
}

interface Asked {
  readonly key: number
  readonly asRow: boolean
  /** greatest index that was shown before this read: the answer must not be older */
  readonly floor: number
  /** Unix ms */
  readonly sent: number
}

function judge(run: Run, { key, asRow, floor, sent }: Asked, answer: HttpAnswer): void {
  run.served++
  run.lastServed = Date.now()
  const index = Number(headerOf(answer.head, 'X-Raft-Index'))
  const ageMs = Number(headerOf(answer.head, 'X-Raft-Staleness-Ms'))
  const { since, value } = run.history.asOf(key, index)
  const actual = asRow ? rowOf(answer.body) : JSON.parse(answer.body)
  const expected = asRow ? { value, since } : { [`key${key}`]: value }
  const errors = [
    ...(answer.status === 200 ? [] : [`status ${answer.status}`]),
    ...(JSON.stringify(actual) === JSON.stringify(expected)
      ? []
      : [`not ${JSON.stringify(expected)}`]),
    ...(index >= floor ? [] : [`index ${floor} was shown before`]),
    // By its stated age the value was current at `sent - ageMs`, so its successor must have been written later.
    ...(run.history.replacedAt(index) >= sent - ageMs ? [] : ['older than stated']),
  ]
  if (errors.length > 0) run.wrong.push(`${errors.join(', ')}: ${answer.head}${answer.body}`)
  run.shown = Math.max(run.shown, index)
}

function rowOf(body: string): { readonly value: string; readonly since: number } {
  const [row] = JSON.parse(body) as { Value: string; ModifyIndex: number }[]
  return { value: Buffer.from(row?.Value ?? '', 'base64').toString(), since: row?.ModifyIndex ?? 0 }
}

interface Fault {
  readonly name: string
  readonly happen: (cluster: MockEdgeCluster) => Promise<void>
}

const FAULTS: readonly Fault[] = [
  { name: 'nginx reloaded', happen: cluster => cluster.currentNginx().reload() },
  {
    name: 'worker killed',
    happen: async cluster => {
      const [worker] = await cluster.currentNginx().untilWorkers(2)
      if (worker !== undefined) process.kill(worker, 'SIGKILL')
    },
  },
  { name: 'agent restarted', happen: cluster => cluster.restartAgent() },
  {
    name: 'agent down for 0.7 s',
    happen: async cluster => {
      await cluster.filler().stop()
      await sleep(700)
      await cluster.restartAgent()
    },
  },
  {
    name: 'worker suspended for 1.2 s',
    happen: async cluster => {
      const worker = (await cluster.currentNginx().untilWorkers(2)).at(-1)
      if (worker === undefined) return
      process.kill(worker, 'SIGSTOP')
      await sleep(1_200)
      process.kill(worker, 'SIGCONT')
    },
  },
  {
    name: 'agent restarted with another epoch',
    happen: cluster => cluster.restartAgent('another history'),
  },
  { name: 'nginx killed', happen: cluster => cluster.restartNginx('SIGKILL') },
]

async function causeFaults(run: Run): Promise<void> {
  const isOver = () =>
    run.wrong.length >= 10 || (run.served >= run.extent.reads && run.faults.size >= FAULTS.length)
  for (let turn = 0; !isOver(); turn++) {
    await sleep(run.extent.faultEveryMs)
    const fault = FAULTS[turn % FAULTS.length]
    if (fault === undefined) break
    await fault.happen(run.cluster)
    count(run, fault.name)
    await untilRecovered(run)
  }
}

/** Resolves when nginx answers reads from the cache again. */
async function untilRecovered(run: Run): Promise<void> {
  const { served } = run
  run.lastServed = Date.now()
  let last = -1
  await until('reads are answered from the cache', async () => {
    if (run.served > served || run.wrong.length > 0) return true
    // A known fault of njs: a worker killed while it writes leaves the lock taken. See agent/docs/topics/troubleshooting.md.
    const stuck = Date.now() - run.lastServed > STUCK_MS && last < run.served
    last = stuck ? run.served : last
    if (stuck) await run.cluster.restartNginx('SIGKILL')
    if (stuck) count(run, 'lock left taken, nginx restarted')
    return false
  })
}

function count({ faults }: Run, name: string): void {
  faults.set(name, (faults.get(name) ?? 0) + 1)
}
