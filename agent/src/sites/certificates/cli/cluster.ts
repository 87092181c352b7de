/**
 * Sends the requests of the `raft-nginx cert` commands to the cluster. Orders run in the
 * background, so the commands then poll the list of certificates until the order has ended and the
 * gateways serve the result.
 */

import { jsonRequest } from '../../../cli/client.ts'
import {
  type CommandError,
  failure,
  nullIfUnsettled,
  unsettled,
} from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { pollUntil, waitFor } from '../../../lib/os/wait.ts'
import { countNodes, reasonLines } from '../../../types/gateways/progress-text.ts'
import { acceptedBody } from '../../changes/cli/send.ts'
import { submit } from '../../changes/cli/submit.ts'
import { behindGatewayLines, notActiveError } from '../../changes/cli/wait.ts'
import { POLICIES } from '../../model/gateways/policies.ts'
import { type Behind, type Verdict, verdictOn } from '../../model/gateways/verdict.ts'
import type { CertificateList, ImportedName } from '../api-types.ts'
import { CERTIFICATES_PATH } from '../messages.ts'

export const POLL_MS = 300
/**
 * The timeout of a request that changes certificates. It is long, because the leader may have to
 * contact the CA and all members before it responds.
 */
const CHANGE_MS = 20_000

/** The options `--no-wait` (`wait` is false) and `--within` (the time limit in ms). */
export interface WaitOptions {
  readonly wait: boolean
  readonly within: number
}

/**
 * Waits for a certificate's order, and then for the gateways whose compiler reloads nginx
 * automatically.
 * With `--no-wait` it reads only once.
 * @returns the list, with only this certificate
 * @throws CommandError if the order has failed, or the time is up
 */
export async function awaitServed(
  context: Context,
  name: string,
  { wait, within }: WaitOptions,
): Promise<CertificateList> {
  const listOnceOrdered = async (): Promise<CertificateList | null> => {
    const list = await fetchListForName(context, name)
    if (list === null && wait) return null
    if (list === null) throw notVisibleYetError(name)
    const [certificate] = list.certificates
    if (certificate === undefined) throw failure(`${name} was removed meanwhile`)
    const { ordering, error, nextOrder } = certificate
    if (ordering) return wait ? null : list
    if (error === null) return list
    throw failure(`${name}: ${error}\nThe cluster tries again at ${nextOrder}.`)
  }
  const list = await pollUntil(listOnceOrdered, { timeoutMs: within, pollMs: POLL_MS })
  if (list === null) throw unsettled(`${name} is still being ordered: see "raft-nginx cert list"`)
  return wait ? awaitLateGateways(context, name, list) : list
}

/**
 * Waits until every gateway serves the stored certificates.
 * @throws CommandError if a gateway still needs a reload, or an edge is behind
 */
export async function awaitAllServed(context: Context): Promise<void> {
  const list = await fetchAllOrNull(context)
  if (list !== null) requireActiveOnGateways(await awaitLateGateways(context, null, list))
}

/** Posts a change to `/v1/certificates/ACTION`. The reply has the certificate's normalized name. */
export async function postChange<Reply = ImportedName>(
  context: Context,
  action: string,
  body: object,
): Promise<Reply> {
  const { client, checks } = context
  const timeoutMs = Math.max(client.timeoutMs, CHANGE_MS)
  const path = `${CERTIFICATES_PATH}/${action}`
  // The request is not redirected to the leader, because the body may hold a secret and the
  // leader's own port is plain HTTP. The agent that receives the request forwards it to the leader
  // over an encrypted connection.
  return submit(context, async ({ force }) => {
    const answer = await client.with({ timeoutMs, followLeader: false }).send({
      ...jsonRequest('POST', checks.pathOf(path, force), body),
      // These requests may be sent again if their response is lost. `issue` is `cert add`.
      repeatable: ['issue', 'import', 'trial'].includes(action),
    })
    return acceptedBody<Reply>(answer)
  })
}

export function fetchList({ client }: Context, query = ''): Promise<CertificateList> {
  return client.get(CERTIFICATES_PATH + query)
}

/**
 * Fetches one certificate with a consistent read, so that a lagging follower cannot show the state
 * before a change. Returns null if no node can respond now.
 */
export async function fetchListForName(
  context: Context,
  name: string,
): Promise<CertificateList | null> {
  const all = await fetchList(context, '?consistent').catch(nullIfUnsettled)
  if (all === null) return null

  const hasName = (entry: { name: string }) => entry.name === name
  const revocations = all.revocations?.filter(hasName) ?? []
  const certificates = all.certificates.filter(hasName)
  const filtered = { certificates, gateways: all.gateways, lists: [] }
  return { ...filtered, ...(revocations.length > 0 && { revocations }) }
}

/** Returns the error for a change that is stored, but cannot be read back yet. */
export function notVisibleYetError(name: string): CommandError {
  const message = `the change of ${name} is stored, but no node reports it yet: see "raft-nginx cert list"`
  return unsettled(message)
}

// Lets the `raft-nginx cert` commands wait until every gateway serves a changed certificate. Two
// kinds of gateway serve it with a delay. A gateway that reads certificates from files needs a
// reload of nginx. An edge gets a certificate a moment after the members do. The command fails if a
// gateway is still behind after the wait.

/**
 * Polls the list of certificates while an automatic reload of nginx is pending, or an edge is about to get a certificate.
 * Returns the last list.
 * @param name the one certificate to wait for, or null for all
 */
export function awaitLateGateways(
  context: Context,
  name: string | null,
  first: CertificateList,
): Promise<CertificateList> {
  const read = () => (name === null ? fetchAllOrNull(context) : fetchListForName(context, name))
  return waitFor({ first, read, waitMs: list => certificateVerdict(list).waitMs, pollMs: POLL_MS })
}

function fetchAllOrNull(context: Context): Promise<CertificateList | null> {
  return fetchList(context, '?consistent').catch(() => null)
}

/**
 * Throws unless the change is active on every gateway.
 * @throws CommandError that names the gateways which still need a reload, or else the edges that
 * are behind
 */
export function requireActiveOnGateways(list: CertificateList): void {
  const { result, failures } = certificateVerdict(list)
  if (result === 'active') return
  // `failures` are the gateways that are behind. Only edges have the reason `change-pending`.
  const reloads = failures.filter(({ reason }) => reason !== 'change-pending')
  const lines = reloads.length > 0 ? behindGatewayLines(reloads) : reasonLines(failures)
  // `notActiveError` builds the error with exit status 3.
  throw notActiveError('the change is stored, but not active on every gateway', ...lines)
}

/**
 * Decides whether the change is active, and how long to wait for it. The verdict counts only the
 * gateways that need a reload, and the edges that are about to get a certificate.
 */
function certificateVerdict({ gateways, certificates }: CertificateList): Verdict {
  const reloads = gateways.flatMap(({ node, problem, reload }): Behind[] => {
    if (reload === undefined) return []
    // `due` means that the compiler will reload nginx, and `manual` means that an operator must do
    // so. `obstacle` says why a gateway is behind. The command waits only if the obstacle is
    // `pending`.
    const obstacle = reload === 'due' ? 'pending' : 'manual'
    const reason = reload === 'due' ? 'reload-pending' : 'reload-manual'
    return [{ nodes: [node], isEdge: false, obstacle, reason, why: `${problem}` }]
  })

  // Edges count as behind only while at least one edge is about to serve a certificate. So offline
  // edges alone do not make the command wait. `lacks` lists the edges without that certificate,
  // grouped by the reason.
  const { lacks = [] } = certificates.find(({ edges }) => edges?.isComing)?.edges ?? {}
  const pending = { isEdge: true, obstacle: 'pending', reason: 'change-pending' } as const
  const behind = [...reloads, ...lacks.map(edges => ({ ...edges, ...pending }))]
  // The policy says how long to wait, and which obstacles fail the command.
  return verdictOn({ total: countNodes(behind), behind, hasEdges: false }, POLICIES.certificates)
}
