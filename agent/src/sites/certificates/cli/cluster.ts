/**
 * Sends the requests of the `raft-nginx cert` commands to the cluster. Orders run in the
 * background, so the commands then poll the list of certificates until the order has ended and the
 * gateways serve the result.
 *
 * An error with `EXIT.unsettled` ends the command with exit status 3: the outcome is not known yet.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { jsonRequest } from '../../../cli/client.ts'
import { CommandError, EXIT, failure, unsettled } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { acceptedBody } from '../../changes/cli/send.ts'
import { submit } from '../../changes/cli/submit.ts'
import type { CertificateList, ImportedName } from '../api-types.ts'
import { CERTIFICATES_PATH } from '../messages.ts'
import { awaitLateGateways, requireActiveOnGateways } from './reloads.ts'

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
 * @returns the list, with only this certificate
 */
export async function awaitServed(
  context: Context,
  name: string,
  options: WaitOptions,
): Promise<CertificateList> {
  const list = await awaitOrder(context, name, options)
  return options.wait ? awaitLateGateways(list, () => fetchListForName(context, name)) : list
}

/**
 * Waits until every gateway serves the stored certificates.
 * @throws CommandError if a gateway still needs a reload, or an edge is behind
 */
export async function awaitAllServed(context: Context): Promise<void> {
  const fetch = () => fetchList(context, '?consistent').catch(() => null)
  const list = await fetch()
  if (list !== null) requireActiveOnGateways(await awaitLateGateways(list, fetch))
}

/**
 * Polls until the certificate is no longer being ordered. With `--no-wait` it reads only once.
 * @throws CommandError if the order has failed, or the time is up
 */
async function awaitOrder(
  context: Context,
  name: string,
  options: WaitOptions,
): Promise<CertificateList> {
  const deadline = performance.now() + options.within
  for (; performance.now() < deadline; await sleep(POLL_MS)) {
    const list = await fetchListForName(context, name)
    if (list === null && options.wait) continue
    if (list === null) throw notVisibleYetError(name)

    const [certificate] = list.certificates
    if (certificate === undefined) throw failure(`${name} was removed meanwhile`)
    const { ordering, error, nextOrder } = certificate
    if (ordering && options.wait) continue
    if (ordering || error === null) return list
    throw failure(`${name}: ${error}\nThe cluster tries again at ${nextOrder}.`)
  }

  const message = `${name} is still being ordered: see "raft-nginx cert list"`
  throw unsettled(message)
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
  const all = await fetchList(context, '?consistent').catch(nullIfUnavailable)
  if (all === null) return null

  const hasName = (entry: { name: string }) => entry.name === name
  const revocations = all.revocations?.filter(hasName) ?? []
  const filtered = {
    certificates: all.certificates.filter(hasName),
    gateways: all.gateways,
    lists: [],
  }
  return { ...filtered, ...(revocations.length > 0 && { revocations }) }
}

/**
 * For `.catch`: returns null if the cluster cannot respond now, and throws any other error again.
 */
export function nullIfUnavailable(error: unknown): null {
  if (error instanceof CommandError && error.exitCode === EXIT.unsettled) return null
  throw error
}

/** Returns the error for a change that is stored, but cannot be read back yet. */
export function notVisibleYetError(name: string): CommandError {
  const message = `the change of ${name} is stored, but no node reports it yet: see "raft-nginx cert list"`
  return unsettled(message)
}
