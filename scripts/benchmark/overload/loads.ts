/** The loads of `scripts/bench overload`: many writes at once, and fixed rates below and above the capacity. */

import { setTimeout as sleep } from 'node:timers/promises'
import { residentBytes, withDescendants } from '../../lib/processes.ts'
import { quantile, rounded } from '../figures.ts'
import type { Clients, Sample } from './clients.ts'

export const BURST_WRITES = 2_000
/** The first burst opens the connections, and the others find them open. */
export const BURSTS = 3
const BURST_PAUSE_MS = 500
/** Most throughput of a closed loop. More clients only wait longer. */
const CLOSED = 256
const TICK_MS = 2
const EASY = 0.5
const PHASE_MS = 5_000
const RECOVERY_MS_MAX = 10_000
const RECOVERY_STEP_MS = 500
const MEMORY_STEP_MS = 250

export interface Overload {
  /** multiple of the capacity */
  readonly factor: number
  readonly seconds: number
}

export interface Summary {
  /** accepted writes a second */
  readonly goodput: number
  readonly byStatus: Readonly<Record<string, number>>
  /** writes with any status but 200, or without a response */
  readonly refused: number
  readonly p99Ms: number
  readonly sentP99Ms: number
  readonly refusedP99Ms: number
}

export interface Rates {
  readonly capacity: Summary
  /** at half the capacity */
  readonly before: Summary
  /** writes a second that were due during the overload */
  readonly offered: number
  /** how many of them the load generator has never sent */
  readonly unsent: number
  readonly over: Summary
  /** p99 in the overload against that at the capacity: from when a write was due, and from when it was sent */
  readonly ratio: number
  readonly sentRatio: number
  readonly recoveryMs: number | null
  /** MiB of each member with its child processes: before the overload, at its end, and the most in between */
  readonly rssBefore: readonly number[]
  readonly rss: readonly number[]
  readonly rssPeak: number
}

function summary(samples: readonly Sample[], seconds: number): Summary {
  const byStatus: Record<string, number> = {}
  for (const { status } of samples) byStatus[status] = (byStatus[status] ?? 0) + 1
  const p99 = (status: number, what: 'ms' | 'sentMs') => {
    const those = samples.filter(sample => sample.status === status)
    const latencies = those.map(sample => sample[what])
    return rounded(quantile(latencies, 0.99), 1)
  }
  const accepted = byStatus[200] ?? 0
  return {
    goodput: Math.round(accepted / seconds),
    byStatus,
    refused: samples.length - accepted,
    p99Ms: p99(200, 'ms'),
    sentP99Ms: p99(200, 'sentMs'),
    refusedP99Ms: p99(503, 'ms'),
  }
}

/** @returns the burst with the most refusals, or else the slowest */
export async function worstBurst(clients: Clients): Promise<Summary> {
  const bursts: Summary[] = []
  while (bursts.length < BURSTS) {
    await sleep(BURST_PAUSE_MS)
    const begin = performance.now()
    for (let at = 0; at < BURST_WRITES; at++) clients.ask(begin)
    await clients.drain()
    bursts.push(summary(clients.take(), (performance.now() - begin) / 1000))
  }
  bursts.sort((one, other) => other.refused - one.refused || other.p99Ms - one.p99Ms)
  return bursts[0] as Summary
}

/** @param pids of the members */
export async function measureRates(
  clients: Clients,
  pids: readonly number[],
  { factor, seconds }: Overload,
): Promise<Rates> {
  const capacity = await capacityOf(clients)
  const rate = Math.round(capacity.goodput * EASY)
  await offer(clients, rate, PHASE_MS)
  await clients.drain()
  const before = summary(clients.take(), PHASE_MS / 1000)

  const rssBefore = pids.map(rssMiB)
  let rssPeak = Math.max(...rssBefore)
  const sampler = setInterval(() => {
    rssPeak = Math.max(rssPeak, ...pids.map(rssMiB))
  }, MEMORY_STEP_MS)
  const begin = performance.now()
  const offered = Math.round(await offer(clients, capacity.goodput * factor, seconds * 1000))
  const over = summary(clients.take(), (performance.now() - begin) / 1000)
  const rss = pids.map(rssMiB)
  const unsent = clients.waiting
  const recoveryMs = await recovery(clients, rate, before.p99Ms)
  await clients.drain()
  clearInterval(sampler)

  const ratio = rounded(over.p99Ms / capacity.p99Ms, 2)
  const sentRatio = rounded(over.sentP99Ms / capacity.sentP99Ms, 2)
  const memory = { rssBefore, rss, rssPeak }
  return { capacity, before, offered, unsent, over, ratio, sentRatio, recoveryMs, ...memory }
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
  clients.onAnswer = () => clients.ask(performance.now())
  for (let at = 0; at < CLOSED; at++) clients.ask(performance.now())
  await sleep(PHASE_MS / 2)
  clients.take()
  const begin = performance.now()
  await sleep(PHASE_MS)
  const found = summary(clients.take(), (performance.now() - begin) / 1000)
  clients.onAnswer = () => undefined
  await clients.drain()
  clients.take()
  return found
}

function rssMiB(pid: number): number {
  const bytes = withDescendants(pid).reduce((sum, each) => sum + residentBytes(each), 0)
  return Math.round(bytes / 2 ** 20)
}

/**
 * Waits until all writes are accepted, and the latency is as low as before the overload.
 * @returns ms, or null if that takes too long
 */
async function recovery(clients: Clients, rate: number, p99Ms: number): Promise<number | null> {
  const begin = performance.now()
  clients.forget()
  while (performance.now() - begin < RECOVERY_MS_MAX) {
    await offer(clients, rate, RECOVERY_STEP_MS)
    const now = summary(clients.take(), RECOVERY_STEP_MS / 1000)
    if (now.refused === 0 && now.p99Ms <= p99Ms * 2) return Math.round(performance.now() - begin)
  }
  return null
}
