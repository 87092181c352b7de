/** Sends a command's change of certificates, and waits for its result. */
import { setTimeout as sleep } from 'node:timers/promises'
import { jsonRequest, parseBody } from '../../../cli/client.ts'
import { CommandError, EXIT, failure } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import type { CertificateList, ImportedName } from '../api-types.ts'
import { CERTIFICATES_PATH } from '../messages.ts'
import { awaitReloads, checkReloaded } from './reloads.ts'

export const POLL_MS = 300
/**
 * The timeout for a change is long, because the leader may have to ask the CA and all members
 * first.
 */
const CHANGE_MS = 20_000

export interface WaitOptions {
  readonly wait: boolean
  readonly within: number
}

export async function awaitServed(
  context: Context,
  name: string,
  options: WaitOptions,
): Promise<CertificateList> {
  const list = await awaitOrder(context, name, options)
  return options.wait ? awaitReloads(list, () => fetchOne(context, name)) : list
}

/** Waits until every gateway serves what the store has. @throws CommandError if one needs a reload for that */
export async function awaitAllServed(context: Context): Promise<void> {
  const fetch = () => fetchList(context, '?consistent').catch(() => null)
  const list = await fetch()
  if (list !== null) checkReloaded(await awaitReloads(list, fetch))
}

async function awaitOrder(
  context: Context,
  name: string,
  options: WaitOptions,
): Promise<CertificateList> {
  const deadline = performance.now() + options.within
  for (; performance.now() < deadline; await sleep(POLL_MS)) {
    const list = await fetchOne(context, name)
    if (list === null && options.wait) continue
    if (list === null) throw notShown(name)
    const [certificate] = list.certificates
    if (certificate === undefined) throw failure(`${name} was removed meanwhile`)
    const { ordering, error, nextOrder } = certificate
    if (ordering && options.wait) continue
    if (ordering || error === null) return list
    throw failure(`${name}: ${error}\nThe cluster tries again at ${nextOrder}.`)
  }
  const message = `${name} is still being ordered: see "raft-nginx cert list"`
  throw new CommandError(EXIT.unsettled, message, null)
}

/** Sends a change to the cluster. The reply has the certificate's normalized name. */
export async function change<Reply = ImportedName>(
  { client, checks }: Context,
  action: string,
  body: object,
): Promise<Reply> {
  const timeoutMs = Math.max(client.timeoutMs, CHANGE_MS)
  const path = `${CERTIFICATES_PATH}/${action}`
  // The body may hold a secret. The agent passes it on encrypted, whereas the leader's own port is plain HTTP.
  const answer = await client.with({ timeoutMs, followLeader: false }).expect({
    ...jsonRequest('POST', action === 'import' ? checks.pathOf(path) : path, body),
    repeatable: ['issue', 'import', 'trial'].includes(action),
  })
  return parseBody<Reply>(answer)
}

export function fetchList({ client }: Context, query = ''): Promise<CertificateList> {
  return client.get(CERTIFICATES_PATH + query)
}

/**
 * Fetches one certificate with a consistent read, so that a lagging follower cannot show the state
 * before a change. Returns null if no node can respond now.
 */
export async function fetchOne(context: Context, name: string): Promise<CertificateList | null> {
  const all = await fetchList(context, '?consistent').catch(nullIfUnsettled)
  if (all === null) return null
  const isOwn = (each: { name: string }) => each.name === name
  const revocations = all.revocations?.filter(isOwn) ?? []
  const own = { certificates: all.certificates.filter(isOwn), gateways: all.gateways, lists: [] }
  return { ...own, ...(revocations.length > 0 && { revocations }) }
}

export function nullIfUnsettled(error: unknown): null {
  if (error instanceof CommandError && error.exitCode === EXIT.unsettled) return null
  throw error
}

export function notShown(name: string): CommandError {
  const message = `the change of ${name} is stored, but no node reports it yet: see "raft-nginx cert list"`
  return new CommandError(EXIT.unsettled, message, null)
}
