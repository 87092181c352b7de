/**
 * The values for nginx's limits on writes. Writes wait in the leader's agent (`store/node/write-queue.ts`), but each keeps two
 * of nginx's connections meanwhile. So nginx only keeps them from taking the connections and the disk that sites need.
 */

import { dirname, resolve } from 'node:path'
import { readOrEmpty } from '../../lib/os/quiet-reads.ts'
import { RAISED_LIMITS, UNSET_LIMITS, type WorkerLimits } from '../config/raised-limits.ts'
import {
  argumentOf,
  childrenOf,
  type Directive,
  named,
  parseDirectives,
  unescaped,
} from '../config/syntax.ts'
import { pathsMatching } from '../config-files.ts'
import { openFilesMaxOf } from '../nginx-processes.ts'
import type { RenderOptions } from './input.ts'

export const WRITES_AT_GATEWAY = {
  /** Of all workers. So many fit into the backlog of the agent's socket. */
  all: 4_096,
  /** With a body in a temporary file. */
  large: 256,
  /** Of one worker, however few connections it has. */
  ofWorkerMin: 256,
} as const

/** A third of what is left after nginx's own reserve of 1/16. Two sites may take the other thirds: see `capacity.ts`. */
const SHARE_OF_CONNECTIONS = 5 / 16

export function writesOfWorker({ connections, openFiles }: WorkerLimits): number {
  const share = Math.floor((Math.min(connections, openFiles) * SHARE_OF_CONNECTIONS) / 2)
  return Math.min(WRITES_AT_GATEWAY.all, Math.max(WRITES_AT_GATEWAY.ofWorkerMin, share))
}

export function writeLimitValues(options: RenderOptions): [string, string][] {
  const { writeMode, writeRate, writesInFlight, workerLimits } = options
  const share = [
    `limit_conn raft_writing ${WRITES_AT_GATEWAY.all};`,
    `limit_conn raft_worker_writes ${writesOfWorker(workerLimits)};`,
    `limit_conn raft_large_writes ${WRITES_AT_GATEWAY.large};`,
  ].join(' ')
  const counts = writesInFlight === null ? share : `limit_conn raft_writing ${writesInFlight};`
  return [
    ['write_entry', writeMode === 'proxy' ? '@raft_write' : '@raft_inherit'],
    ['write_counts', counts],
    ['write_share', share],
    ['limit_zone', rateZoneOf(writeRate)],
    ['limit', rateLimitOf(writeRate)],
  ]
}

function rateZoneOf(writeRate: number | null): string {
  if (writeRate === null) return ''
  return [
    'map $raft_is_write $raft_writer { default ""; 1 $binary_remote_addr; }',
    `limit_req_zone $raft_writer zone=raft_writes:1m rate=${writeRate}r/s;`,
  ].join('\n')
}

function rateLimitOf(writeRate: number | null): string {
  if (writeRate === null) return '# no limit per client: rendered without --write-rate'
  return `limit_req zone=raft_writes burst=${2 * writeRate} nodelay; limit_req_dry_run off; limit_req_status 429; limit_req_log_level info;`
}

// Finds the limits of the workers that will run a rendering.

/** For an nginx of its own, whose nginx.conf is rendered too. */
export function ownLimits(): WorkerLimits {
  const openFiles = Math.min(RAISED_LIMITS.openFiles, openFilesMaxOf(process.pid))
  return { connections: RAISED_LIMITS.connections, openFiles }
}

/** For the operator's nginx. It does not ask `nginx -T`, which may reject the files that the rendering is about to replace. */
export function configuredLimits(mainFile: string): WorkerLimits {
  const directivesIn = (file: string) => parseDirectives(readOrEmpty(file))
  const includedBy = ({ args: [pattern = ''] }: Directive): Directive[] =>
    pathsMatching(resolve(dirname(mainFile), unescaped(pattern))).flatMap(directivesIn)
  const expanded = (block: readonly Directive[]) => [
    ...block,
    ...named(block, 'include').flatMap(includedBy),
  ]
  const main = expanded(directivesIn(mainFile))
  const events = expanded(named(main, 'events').flatMap(childrenOf))
  return {
    connections: Number(argumentOf(events, 'worker_connections')) || UNSET_LIMITS.connections,
    openFiles: Number(argumentOf(main, 'worker_rlimit_nofile')) || UNSET_LIMITS.openFiles,
  }
}
