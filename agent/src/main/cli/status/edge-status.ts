/**
 * Fetches and formats the part of `raft-nginx status` about edges, the gateways that follow the log
 * without being members. In the functions here, `local` is the configuration of the agent on this
 * host, if there is one.
 */
import type { Client } from '../../../cli/client.ts'
import { CommandError } from '../../../cli/command-error.ts'
import { fetchAnswer } from '../../../cli/endpoint.ts'
import { fetchAsNode } from '../../../cli/member-statuses.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import type { Config } from '../../../platform/settings/config.ts'
import { EDGES_PATH, type EdgeDetail, type EdgeFleet } from '../../../sites/status/commands.ts'
import { siteManagerAbsence } from '../../../types/site-manager-absence.ts'
import type { Status } from './statuses.ts'

/**
 * The timeout for requests about edges. The agent itself waits for the edges' responses, so this
 * timeout is longer than the agent's.
 */
const EDGES_MS = 5_000

/**
 * Fetches the state of the edges, or returns null in a cluster without edges. A failure does not
 * affect the rest of `status`.
 */
export async function fetchEdges(
  client: Client,
  local: Config | null,
  status: Status,
): Promise<EdgeFleet | null> {
  const { me, tree } = status
  // `tree.edges` is the number of edges in the cluster.
  if (!tree?.edges) return null
  // The client would try again until its timeout.
  const absence = siteManagerAbsence(status)
  const edges =
    absence === null
      ? read<EdgeFleet>(client, local, EDGES_PATH)
      : Promise.reject(new Error(`${me.id} cannot ask them; use another member`))
  // After a failure, return a summary that has only the total and the error, and no counts of edges
  // that are `off` or have a problem (`troubled`).
  return edges.catch((error: unknown) => ({
    total: tree.edges,
    failure: `the state of the edges is unknown: ${messageOf(error)}`,
    off: 0,
    troubled: 0,
    versions: [],
    groups: [],
    outliers: [],
    serving: [],
  }))
}

/** Fetches the details of one edge, for `status NAME`. */
export function fetchEdge(client: Client, local: Config | null, name: string): Promise<EdgeDetail> {
  return read(client, local, `${EDGES_PATH}/${encodeURIComponent(name)}`)
}

/**
 * Sends a GET request. It authenticates with the local node's private key if this user can read
 * that key, and otherwise uses the ordinary client.
 */
async function read<Reply>(client: Client, local: Config | null, path: string): Promise<Reply> {
  const timeoutMs = Math.max(client.timeoutMs, EDGES_MS)
  return (
    (local && (await fetchAsNode<Reply>(local, path, EDGES_MS))) ??
    client.with({ timeoutMs }).get<Reply>(path)
  )
}

/**
 * After `acl bootstrap`, the status of an edge needs a token even for root. If `error` is such a refusal (401 or 403),
 * this function returns the text of the public `/readyz?verbose` instead. For other errors it
 * returns an empty string.
 */
export async function readinessIfRefused(client: Client, error: unknown): Promise<string> {
  const [endpoint] = client.endpoints
  if (
    !(error instanceof CommandError && [401, 403].includes(error.status ?? 0)) ||
    endpoint === undefined
  )
    return ''
  const request = { method: 'GET', path: '/readyz?verbose' } as const
  const response = await fetchAnswer({ ...endpoint, token: null }, request, EDGES_MS).catch(
    () => null,
  )
  return response === null ? '' : `${response.body}\n`
}

/** Returns the first lines of `status` on an edge, and none on a member. */
export function ownEdgeLines({ me, tree, appliedIndex, stalenessMs }: Status): string[] {
  // A member has no field `parent`. On an edge it is null while the edge is not connected.
  if (tree?.parent === undefined) return []
  const { parent, problem } = tree
  const age =
    stalenessMs === null ? 'of unknown age' : `at most ${(stalenessMs / 1000).toFixed(1)} s old`
  const connection = parent === null ? 'cut off from the core' : `fed by ${parent}`
  const title = `${me.id} is an edge, ${connection}; it serves index ${appliedIndex}, ${age}`
  if (!problem) return [title]
  return [title, `problem: since ${new Date(problem.since).toISOString()}: ${problem.message}`]
}
