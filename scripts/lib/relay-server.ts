/** Starts and finds the relay of one node. */

import { existsSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { relaySocketPath } from '../../agent/src/lib/os/sockets.ts'
import { buildOf, programOf } from './builds.ts'
import type { NodePlace, Place } from './layout.ts'
import { tailOf } from './log-tail.ts'
import { runningPid, type Server, type Started, startServer } from './processes.ts'
import { poll } from './until.ts'

const RELAY_PROGRAM = 'agent/dist/relay.js'
const START_MS = 60_000

export function relayServer({ directory, configFile }: NodePlace): Server {
  return { pidFile: join(directory, 'relay.pid'), mark: `${RELAY_PROGRAM} --config ${configFile}` }
}

/** Whether the node should have a relay, and none runs. Builds of 1.0 have none. */
export function lacksRelay({ shape }: Place, node: NodePlace): boolean {
  const isWanted = shape.nginx && shape.relay && existsSync(join(buildOf(node), RELAY_PROGRAM))
  return isWanted && runningPid(relayServer(node)) === null
}

/**
 * Starts the relay if the node lacks one, and waits until it listens.
 * @throws Error with the end of its log
 */
export async function startRelay(place: Place, node: NodePlace): Promise<void> {
  if (!lacksRelay(place, node)) return
  const socket = relaySocketPath(node.socket)
  rmSync(socket, { force: true })
  const started = await launchRelay(node)
  await poll(() => existsSync(socket) || started.ended(), START_MS)
  if (!existsSync(socket))
    throw new Error(`the relay of ${node.id} does not start\n${tailOf(logOf(node))}`)
}

/** Starts the process without waiting until it listens. */
export function launchRelay(node: NodePlace): Promise<Started> {
  return startServer(relayServer(node), {
    program: programOf(node, 'node'),
    args: [join(buildOf(node), RELAY_PROGRAM), '--config', node.configFile],
    logFile: logOf(node),
    namespace: node.namespace,
  })
}

function logOf({ directory }: NodePlace): string {
  return join(directory, 'relay.log')
}
