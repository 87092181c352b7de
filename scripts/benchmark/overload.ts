/** Measures writes below, above and again below the cluster's capacity: see `USAGE`. */

import { connect, type Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { agentPid, newestLeader } from '../lib/agent-server.ts'
import type { NodePlace } from '../lib/layout.ts'
import { residentBytes, withDescendants } from '../lib/processes.ts'
import { until } from '../lib/until.ts'
import { quantile, rounded } from './figures.ts'
import { describeSetup, setupText } from './host.ts'
import { parseAnswer } from './load/http-loop.ts'
import { COMMON_HELP, commonOptions, oneOf, option, positive, readOptions } from './options.ts'
import { inSession, requireNginx, startCluster } from './session.ts'
import { compile } from './sites/fleet.ts'

export const USAGE = `Measures what happens when clients send more writes than the cluster can handle. First, 256 clients that wait for each
response show the capacity. Then writes are sent at fixed rates: half of the capacity, a multiple of it, and half
again. Latencies count from the time at which a write was due.
The load generator is a single process on the same host. If it cannot keep up, "offered" shows the rate that it
reached. The last line is JSON.

usage: scripts/bench overload [options]

  --through WHAT        send writes to the leader's agent or its gateway (default agent)
  --factor N            overload as a multiple of the capacity (default 4)
  --seconds N           duration of the overload (default 20)
  --base-port N         first loopback port (default 19500)
${COMMON_HELP}
`

const OPTIONS = {
  ...commonOptions(19_500),
  through: option(oneOf(['agent', 'gateway']), 'agent'),
  factor: option(positive, 4),
  seconds: option(positive, 20),
}

const CONNECTIONS = 2048
/** Most throughput of a closed loop. More clients only wait longer. */
const CLOSED = 256
const TICK_MS = 2
const EASY = 0.5
const PHASE_MS = 5_000
const RECOVERY_MS_MAX = 15_000
const RECOVERY_STEP_MS = 500

interface Sample {
  readonly status: number
  /** from the time at which the write was due */
  readonly ms: number
  /** from the time at which it was sent, without the time that it waited in the load generator */
  readonly sentMs: number
}

/**
 * One request in flight per connection. If all are busy, due writes wait, which adds to their
 * latency.
 */
class Clients {
  readonly #port: number
  readonly #idle: Socket[] = []
  readonly #due: number[] = []
  readonly #sockets = new Set<Socket>()
  #samples: Sample[] = []
  #sent = 0
  #isClosed = false
  /** Called after each response, and when a connection is lost with a request. */
  onAnswer: () => void = () => undefined

  constructor(port: number) {
    this.#port = port
    for (let at = 0; at < CONNECTIONS; at++) this.#open()
  }

  get waiting(): number {
    return this.#due.length
  }

  ask(dueMs: number): void {
    this.#due.push(dueMs)
    this.#send()
  }

  /** Answers since the last call. */
  take(): Sample[] {
    const taken = this.#samples
    this.#samples = []
    return taken
  }

  /** Drops the writes that still wait. */
  forget(): void {
    this.#due.length = 0
  }

  close(): void {
    this.#isClosed = true
    this.onAnswer = () => undefined
    for (const socket of this.#sockets) socket.removeAllListeners('close').destroy()
  }

  #send(): void {
    while (this.#due.length > 0) {
      const socket = this.#idle.pop()
      if (socket === undefined) return
      const dueMs = this.#due.shift() ?? 0
      const body = `{"overload-${this.#sent++ % 10_000}":"${'v'.repeat(100)}"}`
      socket.emit('asked', dueMs)
      socket.write(
        `POST /key HTTP/1.1\r\nHost: a\r\nContent-Type: application/json\r\nContent-Length: ${body.length}\r\n\r\n${body}`,
      )
    }
  }

  #open(): void {
    if (this.#isClosed) return
    const socket = connect({ host: '127.0.0.1', port: this.#port, noDelay: true })
    this.#sockets.add(socket)
    let dueMs: number | null = null
    let sentAtMs = 0
    let text = ''
    const answered = (status: number) => {
      const now = performance.now()
      if (dueMs !== null) {
        this.#samples.push({ status, ms: now - dueMs, sentMs: now - sentAtMs })
      }
      dueMs = null
    }
    socket.on('asked', (due: number) => {
      dueMs = due
      sentAtMs = performance.now()
    })
    socket.on('connect', () => {
      this.#idle.push(socket)
      this.#send()
    })
    socket.on('data', bytes => {
      text += bytes.toString('latin1')
      const answer = parseAnswer(text)
      if (answer === null) return
      answered(answer.status)
      text = ''
      this.#idle.push(socket)
      this.onAnswer()
      this.#send()
    })
    socket.on('error', () => undefined)
    socket.on('close', () => {
      const wasBusy = dueMs !== null
      answered(0)
      this.#sockets.delete(socket)
      const at = this.#idle.indexOf(socket)
      if (at !== -1) this.#idle.splice(at, 1)
      if (wasBusy) this.onAnswer()
      setTimeout(() => this.#open(), 20)
    })
  }
}

/**
 * Sends writes at a fixed rate.
 * @returns the rate that was reached
 */
async function offer(clients: Clients, perSecond: number, ms: number): Promise<number> {
  const begin = performance.now()
  let offered = 0
  for (let now = begin; now - begin < ms; now = performance.now()) {
    const due = Math.floor(((now - begin) * perSecond) / 1000)
    for (; offered < due; offered++) clients.ask(begin + (offered * 1000) / perSecond)
    await sleep(TICK_MS)
  }
  return (offered * 1000) / (performance.now() - begin)
}

/** Measures the capacity with a closed loop. */
async function capacityOf(clients: Clients): Promise<Summary> {
  let running = true
  clients.onAnswer = () => {
    if (running) clients.ask(performance.now())
  }
  for (let at = 0; at < CLOSED; at++) clients.ask(performance.now())
  await sleep(PHASE_MS / 2)
  clients.take()
  const begin = performance.now()
  await sleep(PHASE_MS)
  const found = summary(clients.take(), (performance.now() - begin) / 1000)
  running = false
  clients.onAnswer = () => undefined
  await sleep(RECOVERY_STEP_MS)
  return found
}

type Summary = ReturnType<typeof summary>

function summary(samples: readonly Sample[], seconds: number) {
  const byStatus: Record<string, number> = {}
  for (const { status } of samples) byStatus[status] = (byStatus[status] ?? 0) + 1
  const p99 = (status: number, what: 'ms' | 'sentMs') => {
    const those = samples.filter(sample => sample.status === status)
    const latencies = those.map(sample => sample[what])
    return rounded(quantile(latencies, 0.99), 1)
  }
  const goodput = Math.round((byStatus[200] ?? 0) / seconds)
  const p99Ms = p99(200, 'ms')
  const sentP99Ms = p99(200, 'sentMs')
  return { goodput, byStatus, p99Ms, sentP99Ms, refusedP99Ms: p99(503, 'ms') }
}

function rssMiB(nodes: readonly NodePlace[]): number[] {
  return nodes.map(node => {
    const pids = withDescendants(agentPid(node) ?? 0)
    return Math.round(pids.reduce((sum, pid) => sum + residentBytes(pid), 0) / 2 ** 20)
  })
}

/**
 * Waits until the latency is as low as before the overload.
 * @returns ms, or null if that takes too long
 */
async function recovery(clients: Clients, rate: number, p99Ms: number): Promise<number | null> {
  const begin = performance.now()
  clients.forget()
  while (performance.now() - begin < RECOVERY_MS_MAX) {
    clients.take()
    await offer(clients, rate, RECOVERY_STEP_MS)
    const { byStatus, p99Ms: now } = summary(clients.take(), RECOVERY_STEP_MS / 1000)
    const all200 = Object.keys(byStatus).join() === '200'
    if (all200 && now <= p99Ms * 2) return Math.round(performance.now() - begin)
  }
  return null
}

export function main(args: readonly string[]): Promise<number> {
  return inSession(readOptions(OPTIONS, args), async (session, { through, factor, seconds }) => {
    const nginx = through === 'gateway' ? requireNginx() : null
    console.log(setupText(describeSetup(session, nginx)))
    const { nodes } = await startCluster(session, { nginx: nginx !== null })
    const leader = await until('an agent leads', () => newestLeader(nodes))
    // A reload during the load would close its connections.
    if (nginx !== null) await compile({ nodes, node: leader }, [])
    const clients = new Clients(nginx === null ? leader.httpPort : leader.gatewayPort)
    session.teardown(async () => clients.close())
    await measure(nodes, clients, {
      factor,
      ms: seconds * 1000,
    })
  })
}

async function measure(
  nodes: readonly NodePlace[],
  clients: Clients,
  { factor, ms }: { readonly factor: number; readonly ms: number },
): Promise<void> {
  const capacity = await capacityOf(clients)
  const rate = Math.round(capacity.goodput * EASY)
  clients.take()
  await offer(clients, rate, PHASE_MS)
  const before = summary(clients.take(), PHASE_MS / 1000)
  const rssBefore = rssMiB(nodes)
  const offered = Math.round(await offer(clients, capacity.goodput * factor, ms))
  const over = summary(clients.take(), ms / 1000)
  const rss = rssMiB(nodes)
  const unsent = clients.waiting
  const recoveryMs = await recovery(clients, rate, before.p99Ms)
  const ratio = Number((over.p99Ms / capacity.p99Ms).toFixed(2))
  const sentRatio = Number((over.sentP99Ms / capacity.sentP99Ms).toFixed(2))
  console.log(`at capacity: ${JSON.stringify(capacity)}`)
  console.log(`${rate}/s: ${JSON.stringify(before)}`)
  console.log(`offered ${offered}/s, ${unsent} never sent: ${JSON.stringify(over)}`)
  console.log(
    `p99 × ${ratio} since due, × ${sentRatio} since sent; normal again after ${recoveryMs} ms; RSS MiB ${rssBefore} → ${rss}`,
  )
  const figures = {
    capacity,
    before,
    offered,
    unsent,
    over,
    ratio,
    sentRatio,
    recoveryMs,
    rssBefore,
    rss,
  }
  console.log(JSON.stringify(figures))
}
