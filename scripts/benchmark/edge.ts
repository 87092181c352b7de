/** Measures memory reads: see `USAGE`. */

import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { agentServer } from '../lib/agent-server.ts'
import { gatewayServer } from '../lib/gateway-server.ts'
import type { NodePlace } from '../lib/layout.ts'
import { fill } from './client.ts'
import { figure, inRounds, medianOf, table, thousands } from './figures.ts'
import { describeSetup, setupText } from './host.ts'
import { loopback, rateOf, serverCpuOf } from './load/job.ts'
import { keyAt, valueFor } from './load/requests.ts'
import {
  COMMON_HELP,
  commonOptions,
  option,
  positive,
  readOptions,
  type Values,
  whole,
} from './options.ts'
import { untilFromMemory } from './servers/agents.ts'
import { familyOf } from './servers/cluster.ts'
import { inSession, requireNginx, type Session, startCluster } from './session.ts'
import { allowMemoryReads } from './tokens.ts'

export const USAGE = `Measures reads that nginx answers from its own memory, and compares them with a static file of the same size
and with reads that nginx passes to the agent. All use the same nginx with one worker. Only compare figures of the
same run.

usage: scripts/bench edge [options]

  --concurrency N       requests in flight (default 16)
  --seconds N           measured time per point, after a warm-up of a quarter of it (default 2)
  --repetitions N       how often each point is measured; the order rotates (default 5)
  --value-bytes N       size of the values (default 100)
  --keys N              number of different keys (default 1000)
  --base-port N         first of 200 loopback ports (default 19200)
${COMMON_HELP}
`

const OPTIONS = {
  ...commonOptions(19_200),
  concurrency: option(whole(), 16),
  seconds: option(positive, 2),
  repetitions: option(whole(), 5),
  valueBytes: option(whole(), 100),
  keys: option(whole(), 1_000),
}

/** The first one is the reference. The files are served on the port after the gateway's. */
const KINDS = [
  { name: 'static file', freshness: 'local', port: 1 },
  { name: 'GET /key/<k>?stale', freshness: 'edge', port: 0 },
  { name: 'GET /key/<k>, by the agent', freshness: 'local', port: 0 },
] as const

export function main(args: readonly string[]): Promise<number> {
  return inSession(readOptions(OPTIONS, args), measure)
}

async function measure(session: Session, options: Values<typeof OPTIONS>): Promise<void> {
  const { keys, valueBytes, concurrency, seconds, repetitions } = options
  console.log(`${setupText(describeSetup(session, requireNginx({ withMemory: true })))}\n`)
  const root = join(session.directory, 'files')
  const site = ({ gatewayPort }: NodePlace) =>
    `server { listen 127.0.0.1:${gatewayPort + 1}; root ${root}; sendfile on; default_type application/json; }`
  const [node] = (await startCluster(session, { nodes: 1, site })).nodes
  const value = valueFor(0, valueBytes)
  mkdirSync(join(root, 'key'), { recursive: true })
  for (let at = 0; at < keys; at++) {
    writeFileSync(join(root, 'key', keyAt(at)), JSON.stringify({ [keyAt(at)]: value }))
  }
  await fill(node.gatewayPort, keys, keyAt, value)
  await allowMemoryReads([node])
  await untilFromMemory(node)
  const results = await inRounds(KINDS, repetitions, ({ name, freshness, port }) =>
    session.load.runWithoutErrors(name, {
      load: 'reads',
      dialect: 'raft-nginx',
      keys,
      valueBytes,
      concurrency,
      freshness,
      endpoint: loopback(node.gatewayPort + port),
      extent: { kind: 'timed', warmUpMs: seconds * 250, measureMs: seconds * 1000 },
      serverPids: [agentServer(node), gatewayServer(node)].flatMap(familyOf),
    }),
  )
  const rows = results.map((all, at) => [
    KINDS[at]?.name ?? '',
    thousands(medianOf(all, rateOf)),
    figure(medianOf(all, serverCpuOf)),
    (medianOf(all, serverCpuOf) / medianOf(results[0] ?? [], serverCpuOf)).toFixed(2),
    medianOf(all, ({ p99Ms }) => p99Ms).toFixed(2),
    medianOf(all, ({ othersShare }) => othersShare * 100).toFixed(0),
  ])
  console.log(
    table([
      ['medians', 'reads/s', 'CPU of nginx and agent, µs', 'ratio', 'p99 ms', 'other processes, %'],
      ...rows,
    ]),
  )
}
