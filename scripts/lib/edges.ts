/** Adds edges to a running local cluster and removes them. */

import { mkdirSync, rmSync } from 'node:fs'
import { replaceDurablySync } from '../../agent/src/lib/os/files.ts'
import { keyText, publicKeyText } from '../../agent/src/lib/os/key-pairs.ts'
import { createTreeKey } from '../../agent/src/server/edges/roster/keys.ts'
import { agentPid, startAgent, wipeAgentData, writeAgentConfig } from './agent-server.ts'
import { startCompiler } from './compiler-server.ts'
import { renderGateway, startGateway } from './gateway-server.ts'
import {
  edgeKeyFile,
  feedAddress,
  type NodePlace,
  nodeOf,
  type Place,
  placeOf,
  savePlace,
  seenBy,
  votersFile,
} from './layout.ts'
import { endNode, numberOf } from './membership.ts'
import { checkPorts } from './operations.ts'
import { operate } from './operator.ts'
import { type Awaited, awaitReady } from './ready.ts'
import { poll } from './until.ts'

const DEADLINE_MS = 30_000

export interface EdgeOptions {
  /** Default: as the members. */
  readonly nginx?: boolean
  /** It may feed other edges. Default false. */
  readonly feeds?: boolean
  readonly labels?: Readonly<Record<string, string>>
  /** settings of the agent that are added or override the defaults; those in `tree` are merged */
  readonly settings?: Readonly<Record<string, unknown>>
}

/**
 * Enrols an edge, starts it, and waits until it has the cluster's data.
 * @returns the cluster with the new edge
 * @throws Error with the reason; the processes that were started are stopped then
 */
export async function addEdge(place: Place, id: string, options: EdgeOptions = {}): Promise<Place> {
  const { directory, shape } = place
  const { nginx = shape.nginx, feeds = false, labels = {}, settings = {} } = options
  if ([...place.nodes, ...place.edges].some(node => node.id === id)) {
    throw new Error(`${id} belongs to the cluster already: choose another name`)
  }
  const edges = [...shape.edges, { number: numberOf(id), nginx, feeds }]
  const next = placeOf(directory, { ...shape, edges })
  const edge = nodeOf(next, id)
  const own = seenBy(next, edge)
  await checkPorts([edge], nginx ? [edge] : [])
  wipeAgentData(edge)
  await enrol(place, edge, labels)
  writeAgentConfig(own, edge, settings)
  try {
    const begun: Awaited[] = [{ node: edge, part: 'agent', started: await startAgent(edge) }]
    if (nginx) {
      await renderGateway(own, edge)
      begun.push({ node: edge, part: 'nginx', started: await startGateway(edge) })
    }
    await awaitReady(own, { begun, only: edge, signal: null })
    await startCompiler(own, edge)
  } catch (error) {
    await removeEdge(next, id).catch(() => {})
    throw error
  }
  savePlace(next)
  return next
}

/** Takes an edge off the roster, and stops its processes. @returns the cluster without it */
export async function removeEdge(place: Place, id: string): Promise<Place> {
  const { directory, shape } = place
  const edge = nodeOf(place, id)
  await endNode(edge)
  await askAnyMember(place, `/v1/edges/${id}`, { method: 'DELETE' }, [200, 404])
  rmSync(edgeKeyFile(edge), { force: true })
  const edges = shape.edges.filter(({ number }) => number !== numberOf(id))
  const next = placeOf(directory, { ...shape, edges })
  savePlace(next)
  return next
}

/** Does what `raft-nginx join` does on a host, without a token. */
async function enrol(place: Place, edge: NodePlace, labels: object): Promise<void> {
  const key = createTreeKey()
  mkdirSync(edge.directory, { recursive: true })
  replaceDurablySync(edgeKeyFile(edge), keyText(key))
  const entry = {
    name: edge.id,
    key: publicKeyText(key),
    ...(edge.edge?.feeds && { address: feedAddress(edge) }),
    ...(Object.keys(labels).length > 0 && { labels }),
  }
  const request = { method: 'POST', body: JSON.stringify({ edges: [entry] }) }
  const { voters } = JSON.parse(await askAnyMember(place, '/v1/edges', request, [200]))
  replaceDurablySync(votersFile(edge), JSON.stringify(voters))
}

/** Asks again while the cluster has no leader, or is too new for edges. @returns the body */
async function askAnyMember(
  { nodes }: Place,
  path: string,
  request: { readonly method: string; readonly body?: string },
  accepted: readonly number[],
): Promise<string> {
  let last = { status: 0, body: 'no agent is running' }
  await poll(async () => {
    for (const node of nodes.filter(each => agentPid(each) !== null)) {
      last = await operate(node, path, { ...request, timeoutMs: DEADLINE_MS }).catch(() => last)
      if (accepted.includes(last.status) || [400, 401, 403].includes(last.status)) return true
    }
    return false
  }, DEADLINE_MS)
  if (accepted.includes(last.status)) return last.body
  throw new Error(`${request.method} ${path} failed: ${last.body}`)
}
