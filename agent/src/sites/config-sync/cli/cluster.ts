/**
 * Sends the requests to the cluster that the `config-sync` commands share: reading the members'
 * status and the stored files, and calling the routes of revisions below `/v1/structure/`.
 *
 * The cluster stores each nginx file as one key below a prefix, such as `nginx/http.d/shop.conf`. These are the
 * configuration keys, and a revision is one numbered state of them.
 */

import { randomUUID } from 'node:crypto'
import { answerError, jsonRequest, parseBody } from '../../../cli/client.ts'
import { type CommandError, failure } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { fetchMemberStatuses } from '../../../cli/member-statuses.ts'
import type { ConfigSyncStatus } from '../../../types/gateways/config-sync-status.ts'
import { siteManagerAbsence } from '../../../types/site-manager-absence.ts'
import type { ChangeResult, FleetStatus } from '../api-types.ts'
import { type KeysAtIndex, readPrefix } from '../companion/agent.ts'
import { isOfNginxFolder } from '../companion/release-files.ts'
import type { Files } from '../revisions/files.ts'
import type { RollbackRequest } from '../revisions/requests.ts'

const ENDPOINT_IS_GATEWAY =
  "the endpoint is a gateway, which does not pass on requests of config sync. Give --endpoint an agent's own port, 8185 by default"

export interface MemberStatus {
  readonly id: string
  /** Why the member's site manager is away, if it is. */
  readonly absence?: string
  /** Null if the member does not respond, or its site manager is away. */
  readonly status: { readonly structure?: ConfigSyncStatus | null } | null
}

/**
 * The configuration keys at one log index, both as the store returns them (`rows`) and as files by
 * name.
 */
export interface StoredFiles extends KeysAtIndex {
  readonly prefix: string
  readonly files: Files
}

export async function fetchMembers(context: Context): Promise<readonly MemberStatus[]> {
  const { client, installed } = context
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

/** Calls `/v1/structure/<path>`, with POST if there is a body. @throws CommandError */
export async function callRevisionRoute<T>(
  context: Context,
  route: string,
  body?: object,
): Promise<T> {
  const path = `/v1/structure/${route}`
  const post = body && jsonRequest('POST', path, { id: randomUUID(), ...body })
  const answer = await context.client.send({ method: 'GET', path, ...post, repeatable: true })
  if (answer.status === 200) return parseBody<T>(answer)
  const isRefusedByNginx = answer.status === 400 && answer.headers['x-raft-served-by'] !== 'agent'
  throw isRefusedByNginx ? failure(ENDPOINT_IS_GATEWAY) : answerError(answer)
}

/** For `.catch`: returns null if the endpoint keeps no revisions, because it is a gateway or its config sync is off. */
export function nullIfNoRevisions(error: CommandError): null {
  if (error.code === 'STRUCTURE_OFF' || error.message === ENDPOINT_IS_GATEWAY) return null
  throw error
}

/**
 * Returns the newest revision and what each gateway runs, or null if the endpoint keeps no
 * revisions.
 * @param asksEdges also ask the edges, which costs one message for each edge
 */
export function fetchFleetStatus(context: Context, asksEdges = false): Promise<FleetStatus | null> {
  const route = asksEdges ? 'status?edges' : 'status'
  return callRevisionRoute<FleetStatus>(context, route).catch(nullIfNoRevisions)
}

export function sendRollback(context: Context, request: RollbackRequest): Promise<ChangeResult> {
  return callRevisionRoute(context, 'rollback', request)
}
