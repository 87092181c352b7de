/** Writes at a fixed rate to the fleet and to its twin, and measures what that costs and when all edges have each write. */

import { execFileSync } from 'node:child_process'
import { Agent } from 'node:http'
import { createInterface } from 'node:readline'
import { setTimeout as pause } from 'node:timers/promises'
import { openRequest, sendRequest } from '../../../agent/src/lib/os/http-request.ts'
import { agentPid } from '../../lib/agent-server.ts'
import type { NodePlace } from '../../lib/layout.ts'
import { poll } from '../../lib/until.ts'
import { quantile } from '../figures.ts'
import { familyUs, othersShare, readCpu } from '../host.ts'
import { authorizationAt } from '../tokens.ts'
import { type Fleet, leaderOf } from './fleet.ts'
import { hostTime } from './remote.ts'

const VALUE = 'v'.repeat(100)
const KEYS = 1_000
/** A write that some edge lacks this long after the last one counts as never applied. */
const LATE_MS = 60_000
const WRITE_MS = 30_000
const RETRY_MS = 250
/** Not the leader, no leader, and outcome unknown. */
const ELECTION_STATUSES = [421, 503, 504]

/** The timeout is below the agent's keepalive timeout of 75 s. A write on a connection that the agent is closing would fail. */
const agent = new Agent({ keepAlive: true, timeout: 70_000 })

/** Per second. */
export interface Cost {
  readonly cpuMs: number
  /** sent and received on TCP connections */
  readonly bytes: number
}

export interface Spread {
  readonly p50Ms: number
  readonly p99Ms: number
  /** of all cores of this host, 0 to 1 */
  readonly busyShare: number
  /** Whether the fleet or its twin has another leader afterwards. The costs then mix both roles. */
  readonly hasNewLeader: boolean
  readonly leader: Cost
  readonly twinLeader: Cost
  /** the average of the two */
  readonly follower: Cost
  readonly twinFollower: Cost
  /** the average; NaN if there is none */
  readonly hostCpuMs: number
  readonly lightCpuMs: number
}

interface Write {
  readonly index: number
  readonly sentAt: number
}

/**
 * Writes one key. A saturated host can cause an election. The write is then repeated at the new
 * leader, and its time still counts from the first attempt.
 */
async function write({ httpPort }: NodePlace, turn: number): Promise<Write> {
  const sentAt = hostTime()
  const request = { method: 'POST', path: '/key', body: `{"spread/${turn % KEYS}":"${VALUE}"}` }
  let port = httpPort
  for (;;) {
    const { status, headers, body } = await sendRequest({
      ...request,
      host: '127.0.0.1',
      port,
      headers: authorizationAt(port),
      agent,
      timeoutMs: WRITE_MS,
      bytesMax: 65_536,
    })
    if (status === 200) return { index: Number(headers['x-raft-index']), sentAt }
    if (!ELECTION_STATUSES.includes(status) || hostTime() - sentAt > WRITE_MS)
      throw new Error(`a write has failed: ${body}`)

    const address: string | undefined = JSON.parse(`${body}`).leader?.address
    if (address === undefined) await pause(RETRY_MS)
    else port = Number(address.split(':').at(-1))
  }
}

/** Writes the same to each leader, on a fixed schedule. @returns the writes of the first */
async function writeAtRate(
  leaders: readonly NodePlace[],
  rate: number,
  goesOn: (seconds: number) => boolean,
): Promise<Write[]> {
  const began = hostTime()
  const writes: Promise<Write[]>[] = []
  for (let turn = 0; goesOn(turn / rate); turn++) {
    const earlyMs = began + (turn * 1000) / rate - hostTime()
    if (earlyMs > 0) await pause(earlyMs)
    const sent = Promise.all(leaders.map(leader => write(leader, turn)))
    sent.catch(() => {}) // reported below
    writes.push(sent)
  }
  return (await Promise.all(writes)).flatMap(each => each[0] ?? [])
}

/** Watches through the nginx of a whole host. @returns by log index, when its event has arrived */
async function watch({ gatewayPort: port }: NodePlace, signal: AbortSignal) {
  const request = { host: '127.0.0.1', port, path: '/v1/watch?prefix=spread/', timeoutMs: null }
  const response = await openRequest({
    ...request,
    method: 'GET',
    headers: authorizationAt(port),
    signal,
  })
  if (response.statusCode !== 200) throw new Error(`a watch has got ${response.statusCode}`)
  const times = new Map<number, number>()
  createInterface(response)
    .on('error', () => {})
    .on('close', () => signal.aborted || console.error(`the watch at port ${port} has ended early`))
    .on('line', line => {
      const index = line.startsWith('id: ') && Number.parseInt(line.slice(4), 10)
      if (index && !times.has(index)) times.set(index, hostTime())
    })
  return times
}

/** The bytes that each open connection has carried, by its process and its ends. */
function readBytes(): Map<string, number> {
  const text = execFileSync('ss', ['-HOtinp'], { encoding: 'utf8', maxBuffer: 2 ** 28 })
  const bytes = new Map<string, number>()
  for (const line of text.split('\n')) {
    const [, , , local, peer] = line.split(/\s+/)
    const count = (name: string) => Number(new RegExp(`\\b${name}[:=](\\d+)`).exec(line)?.[1] ?? 0)
    bytes.set(`${count('pid')} ${local} ${peer}`, count('bytes_sent') + count('bytes_received'))
  }
  return bytes
}

/** @returns ends the measurement, and gives the average cost of some of these processes */
function meter(pids: readonly number[]): () => (some: readonly number[]) => Cost {
  const read = () => ({
    bytes: readBytes(),
    us: new Map(pids.map(pid => [pid, familyUs(pid)])),
    at: hostTime(),
  })
  const before = read()
  return () => {
    const after = read()
    return some => {
      const parts = ((after.at - before.at) / 1000) * some.length
      let us = 0
      let bytes = 0
      for (const pid of some) us += (after.us.get(pid) ?? 0) - (before.us.get(pid) ?? 0)
      for (const [key, count] of after.bytes)
        if (some.includes(Number.parseInt(key, 10))) bytes += count - (before.bytes.get(key) ?? 0)
      return { cpuMs: us / 1000 / parts, bytes: bytes / parts }
    }
  }
}

function pidsOf(nodes: readonly NodePlace[]): number[] {
  return nodes.flatMap(node => agentPid(node) ?? [])
}

export interface Load {
  readonly rate: number
  readonly seconds: number
  /** false: the twin gets no writes, and leaves its CPU time to the edges */
  readonly withTwin: boolean
}

export async function measureSpread(fleet: Fleet, load: Load): Promise<Spread> {
  const { rate, seconds, withTwin } = load
  const { place, twin, crowds } = fleet
  const leader = await leaderOf(place)
  const twinLeader = await leaderOf(twin)
  const ended = new AbortController()
  try {
    const watches = await Promise.all(place.edges.map(host => watch(host, ended.signal)))
    const crowdPids = crowds.map(({ pid }) => pid)
    const endMeter = meter([
      ...pidsOf([...place.nodes, ...place.edges, ...twin.nodes]),
      ...crowdPids,
    ])
    const cpu = readCpu([])
    const leaders = withTwin ? [leader, twinLeader] : [leader]
    const writes = await writeAtRate(leaders, rate, second => second < seconds)
    const busyShare = othersShare(cpu, readCpu([]), 0)
    const timesOf = async (some: readonly Write[]): Promise<number[]> => {
      const indexes = some.map(({ index }) => index)
      const light = await Promise.all(crowds.map(crowd => crowd.call('times', indexes)))
      return some.map(({ index, sentAt }, at) => {
        const times = [...light.map(each => each[at]), ...watches.map(each => each.get(index))]
        return Math.max(...times.map(time => time ?? Number.POSITIVE_INFINITY)) - sentAt
      })
    }
    await poll(async () => (await timesOf(writes.slice(-rate))).every(Number.isFinite), LATE_MS)
    const costOf = endMeter()
    const delays = (await timesOf(writes)).map(ms => Math.min(ms, LATE_MS))
    return {
      p50Ms: quantile(delays, 0.5),
      p99Ms: quantile(delays, 0.99),
      busyShare,
      hasNewLeader: (await leaderOf(place)) !== leader || (await leaderOf(twin)) !== twinLeader,
      leader: costOf(pidsOf([leader])),
      twinLeader: costOf(pidsOf([twinLeader])),
      follower: costOf(pidsOf(place.nodes.filter(({ id }) => id !== leader.id))),
      twinFollower: costOf(pidsOf(twin.nodes.filter(({ id }) => id !== twinLeader.id))),
      hostCpuMs: costOf(pidsOf(place.edges)).cpuMs,
      lightCpuMs: (costOf(crowdPids).cpuMs * crowds.length) / fleet.lightEdges,
    }
  } finally {
    ended.abort()
  }
}
