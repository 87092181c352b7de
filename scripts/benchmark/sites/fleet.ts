/** The three gateways of `scripts/bench sites`, set up as `raft-nginx init` does. */

import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import type { RuleChange } from '../../../agent/src/sites/model/rules/api-types.ts'
import { agentServer, newestLeader } from '../../lib/agent-server.ts'
import { buildOf } from '../../lib/builds.ts'
import { CLI_PROGRAM, compilerServer } from '../../lib/compiler-server.ts'
import { gatewayServer } from '../../lib/gateway-server.ts'
import { agentUrl, type NodePlace } from '../../lib/layout.ts'
import { commandLine, type Server } from '../../lib/processes.ts'
import { relayServer } from '../../lib/relay-server.ts'
import { until } from '../../lib/until.ts'
import { writeRules } from '../rules/fleet.ts'
import { workersOf } from '../servers/workers.ts'
import { type ClusterOptions, type Session, startCluster } from '../session.ts'
import { pidOf, type WebServer } from './plain.ts'

export interface Fleet {
  readonly nodes: readonly NodePlace[]
  /** the measured one, a follower */
  readonly node: NodePlace
}

const COMPILE_SECONDS = 120
const OUTPUT_BYTES_MAX = 2 ** 26

/** The port of a `server` block that a benchmark writes by hand. */
export function pagePort({ gatewayPort }: NodePlace): number {
  return gatewayPort + 1
}

export async function startSiteManager(
  session: Session,
  options: ClusterOptions = {},
): Promise<Fleet> {
  const { nodes } = await startCluster(session, { shortSockets: true, ...options })
  const leader = await newestLeader(nodes)
  return { nodes, node: nodes.find(each => each !== leader) ?? nodes[0] }
}

/** Runs the command line of this node's build against it. @throws Error with its output, unless it succeeds */
export async function command(node: NodePlace, words: readonly string[]): Promise<void> {
  const args = [join(buildOf(node), CLI_PROGRAM), '--endpoint', agentUrl(node), ...words]
  const { NODE_OPTIONS: _, ...env } = process.env
  await promisify(execFile)(process.execPath, args, { env, maxBuffer: OUTPUT_BYTES_MAX })
}

/** Writes the changes, and returns when every gateway runs them compiled and its old workers have gone. */
export async function compile(
  { nodes, node }: Fleet,
  changes: readonly RuleChange[],
): Promise<void> {
  await writeRules(node, changes)
  await command(node, ['rules', 'compile', '--wait', `${COMPILE_SECONDS}`])
  await until('the old workers have exited', () =>
    nodes.flatMap(workersOf).every(pid => !commandLine(pid).includes('is shutting down')),
  )
}

export function helpersOf(node: NodePlace): Readonly<Record<string, Server>> {
  return { agent: agentServer(node), relay: relayServer(node), compiler: compilerServer(node) }
}

export function helperPids(node: NodePlace): Readonly<Record<string, number>> {
  const helpers = Object.entries(helpersOf(node))
  return Object.fromEntries(helpers.map(([name, server]) => [name, pidOf(server)]))
}

export function gatewayOf(node: NodePlace): WebServer {
  const { http = 0, https = 0 } = node.sitePorts ?? {}
  return { pid: pidOf(gatewayServer(node)), ports: { http1: http, http2: https } }
}
