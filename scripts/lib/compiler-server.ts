/** Starts and finds the compiler of one node, which turns the rules into configuration of its nginx. */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { COMPILE_PATH } from '../../agent/src/sites/model/gateways/report.ts'
import { buildOf, hasSites, isEmulated, programOf } from './builds.ts'
import { DEFAULT_SHAPE, type NodePlace, type Place } from './layout.ts'
import { tailOf } from './log-tail.ts'
import { operate } from './operator.ts'
import { runningPid, type Server, type Started, startServer } from './processes.ts'
import { poll } from './until.ts'

export const CLI_PROGRAM = 'agent/dist/cli/raft-nginx.js'
const START_MS = 60_000

export function compilerServer({ directory, configFile }: NodePlace): Server {
  const mark = `${CLI_PROGRAM} compiler --config ${configFile}`
  return { pidFile: join(directory, 'compiler.pid'), mark }
}

export function compilerLog({ directory }: NodePlace): string {
  return join(directory, 'compiler.log')
}

/** The link to the newest generation. */
export function compiledLink({ prefix }: NodePlace): string {
  return join(prefix, 'raft-compiled')
}

export function wantsCompiler({ shape }: Place, node: NodePlace): boolean {
  const isAble = hasSites(node) && !isEmulated(node)
  // Only a cluster with keys has rules.
  const hasRules = shape.machine === DEFAULT_SHAPE.machine
  return shape.nginx && shape.compiler !== 'none' && isAble && hasRules
}

export function lacksCompiler(place: Place, node: NodePlace): boolean {
  return wantsCompiler(place, node) && runningPid(compilerServer(node)) === null
}

/**
 * Starts the compiler if the node lacks one, and waits until there is a generation. nginx may not run that yet.
 * @throws Error with the end of its log
 */
export async function startCompiler(place: Place, node: NodePlace): Promise<void> {
  if (!lacksCompiler(place, node)) return
  const started = await launchCompiler(node)
  const hasCompiled = () => existsSync(compiledLink(node))
  await poll(() => hasCompiled() || started.ended(), START_MS)
  if (!hasCompiled())
    throw new Error(`the compiler of ${node.id} writes no files\n${tailOf(compilerLog(node))}`)
}

/** Has nginx load the newest generation now. Otherwise the compiler reloads it within the next seconds. */
export async function loadCompiled(node: NodePlace): Promise<void> {
  const body = JSON.stringify({ timeoutMs: START_MS })
  await operate(node, COMPILE_PATH, { method: 'POST', body, timeoutMs: 2 * START_MS })
}

/** Starts the process without waiting for anything. */
export function launchCompiler(node: NodePlace): Promise<Started> {
  const { configFile, directory, prefix } = node
  return startServer(compilerServer(node), {
    program: programOf(node, 'node'),
    args: [
      ...[join(buildOf(node), CLI_PROGRAM), 'compiler', '--config', configFile],
      ...['--dir', join(directory, 'compiled'), '--main', join(prefix, 'nginx.conf')],
      ...[
        '--nginx',
        programOf(node, 'nginx'),
        '--prefix',
        prefix,
        '--pid',
        join(prefix, 'run/nginx.pid'),
      ],
    ],
    logFile: compilerLog(node),
    namespace: node.namespace,
  })
}
