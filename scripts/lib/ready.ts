/** Waits until started servers are ready, and explains why one is not. */

import { existsSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { agentStatus } from './agent-server.ts'
import { gatewayErrorLog, gatewayPid } from './gateway-server.ts'
import { agentUrl, gatewayUrl, hostsOf, type NodePlace, type Place, votersOf } from './layout.ts'
import { tailOf } from './log-tail.ts'
import { Patience } from './patience.ts'
import { type Answer, probe } from './probe.ts'
import type { Started } from './processes.ts'

/** While a whole cluster starts, each round of questions takes CPU time from all its agents. */
const POLL_MS = { node: 50, cluster: 150 }

/** A server that was just started. */
export interface Awaited {
  readonly node: NodePlace
  readonly part: 'agent' | 'nginx'
  readonly started: Started
}

export interface Awaiting {
  readonly begun: readonly Awaited[]
  /** wait for this node only; default: all nodes */
  readonly only?: NodePlace
  /** any response is enough, because no leader can be expected */
  readonly merelyAlive?: boolean
  readonly signal: AbortSignal | null
}

/** Part of the reason that a node gives if it runs on an old copy of its data. */
const GONE_BACK = 'it has gone back in time'
const IN_CONFLICT = 'its committed entries conflict'

/** A node that the other members refuse, or that has gone back in time. It will not become ready by waiting. */
export interface Refused {
  readonly node: NodePlace
  readonly reason: string
}

/**
 * @returns the refused nodes, if the others are a majority and ready
 * @throws Error with the end of the log if a server exits, or makes no progress (see `Patience`)
 */
export async function awaitReady(place: Place, awaiting: Awaiting): Promise<readonly Refused[]> {
  const { all, pollMs } =
    awaiting.only === undefined
      ? { all: hostsOf(place), pollMs: POLL_MS.cluster }
      : { all: [awaiting.only], pollMs: POLL_MS.node }
  const patience = new Patience(place.nodes)
  for (;;) {
    const refused = await refusedOf(awaiting.only === undefined ? all : [])
    const spared = refused.length * 2 < votersOf(place).length ? refused : []
    const nodes = all.filter(node => !spared.some(each => each.node === node))
    const waiting = await firstNotReady(nodes, awaiting)
    if (waiting === null) return spared
    awaiting.signal?.throwIfAborted()
    const dead = awaiting.begun.find(({ started }) => started.ended() !== null)
    if (dead !== undefined) {
      const { node, part, started } = dead
      throw new Error(`the ${part} of ${node.id} exited: ${started.ended()}\n${logsOf(node, part)}`)
    }
    requireHope(waiting)
    const { node, part, reason } = waiting
    const what = `the ${part} of ${node.id}: ${reason}`
    if (!(await patience.lasts(part === 'agent' ? node : null, what))) {
      throw new Error(`${patience.problem(what)}\n${logsOf(node, part)}`)
    }
    await sleep(pollMs)
  }
}

/** A quarantine lasts until the next start, and an old copy stays one, so waiting would not help. */
function requireHope({ node, part, reason }: NotReady): void {
  if (!['in quarantine', GONE_BACK, IN_CONFLICT].some(text => reason.includes(text))) return
  throw new Error(`the ${part} of ${node.id}: ${reason}\n${logsOf(node, part)}`)
}

async function refusedOf(nodes: readonly NodePlace[]): Promise<readonly Refused[]> {
  const statuses = await Promise.all(nodes.map(agentStatus))
  return nodes.flatMap((node, at) => {
    const notReady = statuses[at]?.notReady ?? ''
    if (notReady.includes(GONE_BACK)) return [{ node, reason: notReady }]
    const link = statuses[at]?.links.find(({ stranger }) => stranger)
    return link === undefined ? [] : [{ node, reason: link.lastError ?? 'refused' }]
  })
}

interface NotReady {
  readonly node: NodePlace
  readonly part: 'agent' | 'nginx'
  readonly reason: string
}

async function firstNotReady(
  nodes: readonly NodePlace[],
  { begun, merelyAlive }: Awaiting,
): Promise<NotReady | null> {
  // When only nginx was started, its agent need not run, and may hang. nginx refuses /metrics by itself.
  const nginxOnly = merelyAlive && begun.length > 0 && begun.every(({ part }) => part === 'nginx')
  const usual = merelyAlive ? '/livez' : '/readyz'
  const path = nginxOnly ? '/metrics' : usual
  const checks = nodes.flatMap(node => {
    const parts: [NotReady['part'], string][] = [['agent', agentUrl(node)]]
    if (gatewayPid(node) !== null) parts.push(['nginx', gatewayUrl(node)])
    return parts.map(([part, base]) => ({ node, part, url: base + path }))
  })
  for (const { node, part, url } of checks) {
    if (part === 'agent' && nginxOnly) continue
    // The agent opens its socket after its port. nginx would log a request in between as a critical error.
    if (part === 'nginx' && !merelyAlive && !existsSync(node.socket))
      return { node, part: 'agent', reason: `${node.socket} does not exist yet` }
    const answer = await probe(url)
    if (nginxOnly && answer !== null) continue
    if (answer?.status !== 200) return { node, part, reason: reasonOf(url, answer) }
  }
  return null
}

function reasonOf(url: string, answer: Answer | null): string {
  if (answer === null) return `no response from ${url}`
  return `${url} answered ${answer.status}: ${answer.body.trim().slice(0, 300)}`
}

function logsOf(node: NodePlace, part: 'agent' | 'nginx'): string {
  if (part === 'agent') return tailOf(node.agentLog)
  return [tailOf(node.nginxLog), tailOf(gatewayErrorLog(node)), tailOf(node.agentLog)].join('\n')
}
