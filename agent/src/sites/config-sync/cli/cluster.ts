/**
 * Sends the requests to the cluster that the `config-sync` commands share: reading the members'
 * status and the stored files, and calling the routes of revisions below `/v1/structure/`.
 *
 * The cluster stores each nginx file as one key below a prefix, such as `nginx/http.d/shop.conf`. These are the
 * configuration keys, and a revision is one numbered state of them. Config sync was first released as `structure`, and
 * routes and fields keep that name.
 */

import { randomUUID } from 'node:crypto'
import { answerError, type ClientRequest, jsonRequest, parseBody } from '../../../cli/client.ts'
import { CommandError, failure } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { fetchMemberStatuses } from '../../../cli/member-statuses.ts'
import type { ConfigSyncStatus } from '../../../types/gateways/config-sync-status.ts'
import { siteManagerAbsence } from '../../../types/site-manager-absence.ts'
import type { ChangeResult, FleetStatus } from '../api-types.ts'
import { type KvRow, readPrefix } from '../companion/agent.ts'
import { isOfNginxFolder } from '../companion/release-files.ts'
import type { Files } from '../revisions/files.ts'
import type { RollbackRequest } from '../revisions/requests.ts'

const ENDPOINT_IS_GATEWAY =
  "the endpoint is a gateway, which does not pass on requests of config sync. Give --endpoint an agent's own port, 8185 by default"

export interface MemberStatus {
  readonly id: string
  /** Why the member's fleet is away, if it is. */
  readonly absence?: string
  /** Null if the member does not respond, or its fleet is away. */
  readonly status: { readonly structure?: ConfigSyncStatus | null } | null
}

/**
 * The configuration keys at one log index, both as the store returns them (`rows`) and as files by
 * name.
 */
export interface StoredFiles {
  readonly prefix: string
  readonly index: number
  readonly rows: readonly KvRow[]
  readonly files: Files
}

export async function fetchMembers({
  client,
  installed,
}: Context): Promise<readonly MemberStatus[]> {
  // `installed` is the configuration of the agent on this host, if there is one.
  const { nodes } = await fetchMemberStatuses(client, installed, { onlyGateways: true })
  return nodes.map(node => {
    const absence = node.status && siteManagerAbsence(node.status)
    return absence ? { id: node.id, status: null, absence } : (node as MemberStatus)
  })
}

/**
 * Returns the prefix of the configuration keys.
 * @throws CommandError if config sync is off everywhere
 */
export function requirePrefix(members: readonly MemberStatus[]): string {
  for (const { status } of members) if (status?.structure) return status.structure.prefix
  for (const { id, absence } of members) if (absence) throw failure(`${id}: ${absence}`)
  throw failure(
    'config sync is off: structure.enabled is false on every node. Run on each host: sudo raft-nginx host refresh --config-sync',
  )
}

/**
 * Reads the stored configuration. The cluster stores two kinds of files: files from a push of
 * /etc/nginx, and files from a push of any other directory. The result's `files` has only one kind.
 * @param ofNginxFolder true selects the files from /etc/nginx
 */
export async function fetchStoredFiles(
  context: Context,
  ofNginxFolder = false,
): Promise<StoredFiles> {
  const prefix = requirePrefix(await fetchMembers(context))
  const { index, rows } = await readPrefix(context.client, prefix)
  const allFiles = rows.map(({ key, value }) => [key.slice(prefix.length), value] as const)
  const files = new Map(allFiles.filter(([name]) => isOfNginxFolder(name) === ofNginxFolder))
  return { prefix, index, rows, files }
}

/**
 * Calls `/v1/structure/<path>`, with POST if there is a body. If the endpoint keeps no revisions, because it is a gateway or
 * its config sync is off, the result is an error that says so.
 */
async function askRevisionRoute<T>(
  { client }: Context,
  path: string,
  body?: object,
): Promise<T | CommandError> {
  const fullPath = `/v1/structure/${path}`
  const request: Omit<ClientRequest, 'repeatable'> =
    body === undefined
      ? { method: 'GET', path: fullPath }
      : jsonRequest('POST', fullPath, { id: randomUUID(), ...body })
  const answer = await client.send({ ...request, repeatable: true })
  if (answer.status === 200) return parseBody<T>(answer)

  const error = answerError(answer)
  if (error.code === 'STRUCTURE_OFF') return error
  const isRefusedByNginx = answer.status === 400 && answer.headers['x-raft-served-by'] !== 'agent'
  if (isRefusedByNginx) return failure(ENDPOINT_IS_GATEWAY)
  throw error
}

/** Returns null if the endpoint keeps no revisions. */
export async function tryRevisionRoute<T>(
  context: Context,
  path: string,
  body?: object,
): Promise<T | null> {
  const answer = await askRevisionRoute<T>(context, path, body)
  return answer instanceof CommandError ? null : answer
}

/** @throws CommandError if the endpoint keeps no revisions */
export async function callRevisionRoute<T>(
  context: Context,
  path: string,
  body?: object,
): Promise<T> {
  const answer = await askRevisionRoute<T>(context, path, body)
  if (answer instanceof CommandError) throw answer
  return answer
}

/**
 * Returns the newest revision and what each gateway runs, or null if the endpoint keeps no
 * revisions.
 * @param asksEdges also ask the edges (gateways that are not Raft members), which costs one message for each edge
 */
export async function fetchFleetStatus(
  context: Context,
  asksEdges = false,
): Promise<FleetStatus | null> {
  const status = await tryRevisionRoute<FleetStatus>(context, asksEdges ? 'status?edges' : 'status')
  return status?.gateways === undefined ? null : status
}

export function sendRollback(context: Context, request: RollbackRequest): Promise<ChangeResult> {
  return callRevisionRoute(context, 'rollback', request)
}
