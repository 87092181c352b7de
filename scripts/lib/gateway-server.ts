/** Renders, starts and finds the nginx of one node. */

import { execFile } from 'node:child_process'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { buildOf, programOf, RENDER_PROGRAM } from './builds.ts'
import { useInstalledConfiguration } from './installed-nginx.ts'
import { memberList, type NodePlace, type Place } from './layout.ts'
import { commandIn, runningPid, type Server, type Started, startServer } from './processes.ts'

export function gatewayServer({ nginxPidFile, prefix }: NodePlace): Server {
  return { pidFile: nginxPidFile, mark: `-p ${prefix} `, folder: prefix }
}

/**
 * Renders the nginx configuration for the current members and tests it.
 * @throws Error with the output of nginx
 */
export async function renderGateway(place: Place, node: NodePlace): Promise<void> {
  const list = join(node.directory, 'members.json')
  const { tracing, traffic }: { tracing?: object; traffic?: object } = existsSync(node.configFile)
    ? JSON.parse(readFileSync(node.configFile, 'utf8'))
    : {}
  writeFileSync(
    list,
    `${JSON.stringify({ nodes: memberList(place, node), tracing, traffic }, null, 2)}\n`,
  )
  const members = ['--members', list, '--node', node.id, '--socket', node.socket]
  const listen = ['--listen', `${node.host}:${node.gatewayPort}`]
  const mode = ['--write-mode', node.writeMode]
  const edge = ['--edge-reads', 'auto', '--edge-socket', node.edgeSocket]
  const { NGINX_JS_ENGINE: engine = 'njs' } = process.env
  const own = ['--prefix', node.prefix, '--nginx', programOf(node, 'nginx'), '--js-engine', engine]
  const render = join(buildOf(node), RENDER_PROGRAM)
  const workers = ['--workers', `${place.shape.workers ?? 1}`]
  const { waitMs } = place.shape
  const waits = waitMs ? ['--agent-wait', `${waitMs}`, '--forward-timeout', `${waitMs}`] : []
  const args = [render, ...members, ...own, ...workers, ...listen, ...mode, ...edge, ...waits]
  // "nginx -t" binds the listen addresses, so it must run in the node's network namespace.
  const [program, ...words] = commandIn(node.namespace, [programOf(node, 'node'), ...args])
  await new Promise<void>((resolve, reject) => {
    execFile(program, words, (error, _stdout, stderr) => {
      if (error === null) resolve()
      else
        reject(new Error(`cannot configure nginx of ${node.id}: ${stderr.trim() || error.message}`))
    })
  })
  useInstalledConfiguration(node.prefix)
}

/** Runs nginx in the foreground of its own session, so that its process id is known. */
export async function startGateway(node: NodePlace): Promise<Started> {
  return startServer(gatewayServer(node), {
    program: programOf(node, 'nginx'),
    // -e drops the notices of njs, which would fill the lines that a failed start shows. Errors still go to stderr.
    args: [
      '-p',
      node.prefix,
      '-c',
      join(node.prefix, 'nginx.conf'),
      '-e',
      '/dev/null',
      '-g',
      'daemon off;',
    ],
    logFile: node.nginxLog,
    namespace: node.namespace,
  })
}

export function gatewayPid(node: NodePlace): number | null {
  return runningPid(gatewayServer(node))
}

/**
 * nginx writes warnings to this file. Only messages from before it has read its configuration go to
 * its output.
 */
export function gatewayErrorLog({ prefix }: NodePlace): string {
  return join(prefix, 'logs/error.log')
}
