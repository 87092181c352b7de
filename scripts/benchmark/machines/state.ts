/** What a large state costs: a deployment, a rebuild and a snapshot, each timed as a client sees it, while another one writes keys. */

import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { PART_BYTES } from '../../../agent/src/machines/process/memory/formats.ts'
import { type AgentStatus, agentStatus } from '../../lib/agent-server.ts'
import type { NodePlace, Place } from '../../lib/layout.ts'
import { until } from '../../lib/until.ts'
import { besideClients, type Call, send, succeeds, timeOf, writeOf } from '../client.ts'
import { leaderOf } from '../edges/fleet.ts'
import { median, quantile, table, thousands } from '../figures.ts'
import { type Session, startCluster } from '../session.ts'
import { verdict } from '../sites/report.ts'
import { Orders, ordersCommand } from './deployments.ts'
import type { Part } from './part.ts'

interface Options {
  readonly megabytes: readonly number[]
  readonly times: number
}

/** The times of one action, ms. */
interface Sample {
  readonly ms: number
  /** the longest wait of a client of the state machine */
  readonly waitMs: number
  /** the longest wait of the client of keys */
  readonly keyMs: number
}

/** The results for one size. */
interface Column {
  readonly stateBytes: number
  readonly objects: number
  readonly rest: Sample[]
  readonly deployments: Sample[]
  readonly rebuilds: Sample[]
  readonly snapshots: Sample[]
  readonly elections: number
  readonly failed: number
}

const COUNT: Call = { path: '/fsm/orders/count' }
/** Between the requests of a client, so that the clients leave the CPU to what is measured. */
const PAUSE_MS = 10
const REST_MS = 1_000
const PADDING_BYTES = 256 * 1024
/** The leader stores a snapshot once the commands since the last one outweigh it, and at least 4 MiB. */
const OUTWEIGHS = { TIMES: 1.05, BYTES_MIN: 4.5 * 2 ** 20 }
const PATIENCE_MS = 120_000

export async function measureState(session: Session, { megabytes, times }: Options): Promise<Part> {
  const place = await startCluster(session, { nginx: false })
  const orders = new Orders(() => leaderOf(place))
  const columns: Column[] = []
  for (const size of [...megabytes].sort((one, other) => one - other)) {
    console.error(`a state of ${size} MB`)
    await orders.growTo(size)
    columns.push(await new Trial(place, orders).measure(times))
  }
  const method = `3 nodes; the short form; each action ${times} times; medians, and the longest of all key writes`
  return { ...reportOf(columns), method }
}

class Trial {
  readonly #place: Place
  readonly #orders: Orders
  /** Each is one entry of the log. */
  #writes = 0
  #failed = 0

  constructor(place: Place, orders: Orders) {
    this.#place = place
    this.#orders = orders
  }

  async measure(times: number): Promise<Column> {
    const { stateBytes, count: objects } = this.#orders
    const { term } = await statusOf(await leaderOf(this.#place))
    const rest: Sample[] = []
    const deployments: Sample[] = []
    const rebuilds: Sample[] = []
    const snapshots: Sample[] = []
    while (rest.length < times) {
      rest.push(await this.#beside(COUNT, () => sleep(REST_MS)))
      rebuilds.push(await this.#beside(null, leader => rebuild(leader)))
      snapshots.push(await this.#beside(COUNT, leader => this.#causeSnapshot(leader)))
      deployments.push(await this.#beside(ordersCommand('touch'), () => this.#orders.deployNext()))
    }
    const elections = (await statusOf(await leaderOf(this.#place))).term - term
    const samples = { rest, deployments, rebuilds, snapshots }
    return { stateBytes, objects, ...samples, elections, failed: this.#failed }
  }

  /** Runs `action` while one client writes keys, and another repeats `call`. */
  async #beside(call: Call | null, action: (leader: NodePlace) => Promise<void>): Promise<Sample> {
    const leader = await leaderOf(this.#place)
    const longestMs = { waitMs: 0, keyMs: 0 }
    const client = (own: Call, figure: keyof typeof longestMs) => async (): Promise<void> => {
      longestMs[figure] = Math.max(longestMs[figure], await timeOf(() => this.#send(leader, own)))
      await sleep(PAUSE_MS)
    }
    const clients = [client(writeOf({ probe: '1' }), 'keyMs')]
    if (call !== null) clients.push(client(call, 'waitMs'))
    const { ms } = await besideClients(() => action(leader), clients)
    return { ms, ...longestMs }
  }

  async #send({ httpPort }: NodePlace, call: Call): Promise<void> {
    if (!(await succeeds(httpPort, call))) this.#failed++
    else if (call.body !== undefined) this.#writes++
  }

  /** No command asks for a snapshot, and no route reports one. Its parts are the entries of the log that no client has written. */
  async #causeSnapshot(leader: NodePlace): Promise<void> {
    const { stateBytes } = this.#orders
    const otherEntries = async (): Promise<number> =>
      (await statusOf(leader)).commitIndex - this.#writes
    const before = await otherEntries()
    const padding = randomBytes(PADDING_BYTES / 2).toString('hex')
    const bytes = Math.max(OUTWEIGHS.BYTES_MIN, OUTWEIGHS.TIMES * stateBytes)
    for (let sent = 0; sent < bytes; sent += PADDING_BYTES)
      await this.#send(leader, ordersCommand('touch', { padding }))
    // Besides the parts: the claim, the hash, and the record that names the parts.
    const entries = Math.ceil(stateBytes / PART_BYTES) + 3
    const isStored = async (): Promise<boolean> => (await otherEntries()) - before >= entries
    await until('the leader has stored a snapshot', isStored, PATIENCE_MS)
  }
}

/** A command that throws makes the leader build the state again, and the next query waits for that. */
async function rebuild({ httpPort }: NodePlace): Promise<void> {
  await send(httpPort, { ...ordersCommand('fail'), status: 500 })
  await send(httpPort, COUNT)
}

function statusOf(node: NodePlace): Promise<AgentStatus> {
  return until(`${node.id} responds`, () => agentStatus(node))
}

function reportOf(columns: readonly Column[]): Omit<Part, 'method'> {
  const row = (label: string, of: (column: Column) => number): string[] => [
    label,
    ...columns.map(column => thousands(of(column))),
  ]
  const shown = (label: string, of: (column: Column) => number) => [...row(label, of), '', '']
  const middle = (samples: readonly Sample[], figure: keyof Sample): number =>
    median(samples.map(sample => sample[figure]))
  const longestKeyMs = (samples: readonly Sample[]): number =>
    quantile(
      samples.map(({ keyMs }) => keyMs),
      1,
    )
  const hasNo = (count: 'elections' | 'failed'): boolean => columns.every(each => each[count] === 0)
  const sizes = columns.map(({ stateBytes }) => `${(stateBytes / 1e6).toFixed(0)} MB`)
  const text = table([
    ['state', ...sizes, 'must', ''],
    shown('objects in it', ({ objects }) => objects),
    shown('`machine deploy`, ms', ({ deployments }) => middle(deployments, 'ms')),
    shown('a command waits for that, ms', ({ deployments }) => middle(deployments, 'waitMs')),
    shown('a query waits for a snapshot, ms', ({ snapshots }) => middle(snapshots, 'waitMs')),
    shown('a rebuild after a throw, ms', ({ rebuilds }) => middle(rebuilds, 'ms')),
    shown('slowest key write at rest, ms', ({ rest }) => longestKeyMs(rest)),
    shown('the same in a deployment', ({ deployments }) => longestKeyMs(deployments)),
    shown('the same in a snapshot', ({ snapshots }) => longestKeyMs(snapshots)),
    shown('the same in a rebuild', ({ rebuilds }) => longestKeyMs(rebuilds)),
    [...row('failed requests', ({ failed }) => failed), '0', verdict(hasNo('failed'))],
    [...row('elections', ({ elections }) => elections), '0', verdict(hasNo('elections'))],
  ])
  return { text, holds: hasNo('failed') && hasNo('elections') }
}
