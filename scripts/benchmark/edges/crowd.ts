/** A process with many light edges: the agent's own links, feed, applier and state machine in memory, without HTTP and features. */

import { createPrivateKey, randomInt } from 'node:crypto'
import { existsSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { SystemClock } from '../../../agent/src/lib/os/clock.ts'
import { VERSION } from '../../../agent/src/lib/os/package-files.ts'
import { asNodeId } from '../../../agent/src/raft/types.ts'
import { type Edge, startEdge } from '../../../agent/src/server/edges/edge.ts'
import { type IsSignedBy, signatureCheck } from '../../../agent/src/server/edges/feed/signatures.ts'
import type { TreeHost } from '../../../agent/src/server/edges/links/link-api.ts'
import { createStateMachine } from '../../../agent/src/store/engines/registry.ts'
import { answerAsGateway } from '../../../agent/test/sites/status/light-edges.ts'
import { hostTime, offer } from './remote.ts'

export interface LightEdge {
  readonly name: string
  /** private, PEM */
  readonly key: string
  /** null: it feeds nobody */
  readonly port: number | null
}

interface Arrival {
  readonly edges: readonly LightEdge[]
  readonly cluster: string
  readonly voters: readonly TreeHost[]
  readonly directory: string
}

export interface EdgeState {
  readonly name: string
  readonly index: number
  readonly hash: string
  readonly stalenessMs: number | null
  readonly parent: string | null
  readonly depth: number
  readonly problem?: string | undefined
}

/** The defaults of the settings `tree.*`. */
const FEEDING = { childrenMax: 32, keep: { bytes: 256 * 2 ** 20, ms: 7 * 86_400_000 } }
/** Pause between the starts of two edges: about the CPU time that one needs to connect and catch up. */
const START_GAP_MS = 100
const VERIFIED_MAX = 10_000
const SESSION_NICE = '/proc/self/autogroup'
const SILENT = { debug() {}, info() {}, warn() {}, error() {} }

const clock = new SystemClock()
const running = new Map<string, Edge<never, unknown>>()
/** By log index: how many edges have applied it, and when the last one did. */
const applied = new Map<number, { edges: number; at: number }>()

/** Verifies the same bytes once for all edges of this process. Real edges do it at the same time, each with its own CPU. */
function sharedCheck(cluster: string): IsSignedBy {
  const check = signatureCheck(cluster)
  const verified = new Map<string, Buffer>()
  return (bytes, key) => {
    const view = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
    const id = key + view.toString('latin1', Math.max(0, view.length - 16))
    if (verified.get(id)?.equals(view)) return true
    if (!check(bytes, key)) return false
    if (verified.size >= VERIFIED_MAX) verified.clear()
    verified.set(id, Buffer.from(view))
    return true
  }
}

async function start(
  { name, key, port }: LightEdge,
  arrival: Arrival,
  isSignedBy: IsSignedBy,
): Promise<void> {
  const engine = await createStateMachine('sqlite-kv', { directory: null })
  if (engine.kind !== 'keys') throw new Error('the default state machine has no keys')
  const directory = join(arrival.directory, name)
  mkdirSync(directory, { recursive: true })
  const edge = await startEdge(engine, {
    identity: { clusterId: arrival.cluster, nodeId: asNodeId(name), incarnation: name },
    key: createPrivateKey(key),
    firstVoters: arrival.voters,
    isSignedBy,
    feeds: port === null ? null : { ...FEEDING, listen: `127.0.0.2:${port}` },
    directory,
    inMemory: true,
    clock,
    logger: SILENT,
    seed: randomInt(2 ** 31),
    onFatal: error => {
      console.error(name, error)
      process.exit(1)
    },
  })
  running.set(name, edge)
  // It has no nginx, and reports what it has applied as active.
  answerAsGateway(name, edge.links.tree, () => ({
    index: edge.store.position.index,
    version: VERSION,
  }))
  let last = 0
  edge.store.onApplied(() => {
    const { index } = edge.store.position
    const at = hostTime()
    for (; last < index; last++)
      applied.set(last + 1, { edges: (applied.get(last + 1)?.edges ?? 0) + 1, at })
  })
}

/** Lowers this process's priority. Its edges share the cores with the voters and feeders that they wait for. */
function yieldCpu(): void {
  if (existsSync(SESSION_NICE)) writeFileSync(SESSION_NICE, '5')
}

const functions = {
  async start(arrival: Arrival): Promise<void> {
    if (arrival.edges.every(({ port }) => port === null)) yieldCpu()
    const isSignedBy = sharedCheck(arrival.cluster)
    for (const edge of arrival.edges) {
      await start(edge, arrival, isSignedBy)
      await pause(START_GAP_MS)
    }
  },
  /** For each index the `hostTime` at which the last edge has applied it; null while one has not. */
  times(indexes: readonly number[]): (number | null)[] {
    return indexes.map(index => {
      const found = applied.get(index)
      return found?.edges === running.size ? found.at : null
    })
  },
  states(): EdgeState[] {
    return [...running].map(([name, { node, feed }]) => {
      const { chain, stalenessMs } = node.status()
      const { parent, depth, problem } = feed.status()
      return { name, ...chain, stalenessMs, parent, depth, problem: problem?.message }
    })
  },
}

export type Crowd = typeof functions

offer(functions)
