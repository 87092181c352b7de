/**
 * Carries out `cert add`, `import`, `renew`, `revoke` and `remove` on the leader; `routes.ts` calls
 * the actions here. An action checks the request and stores what is wanted. The orders and
 * revocations then run in the background (`tasks.ts`). All errors are worded for the operator.
 *
 * In a certificate's record, `wanted` says what to order, and `issued` is the current certificate.
 * A CA is identified by `directory`, the URL of its ACME directory, and its record is in
 * `authorities`. A `list` is a key of the key-value store whose value lists host names
 * (`--from-key`). Private keys are stored encrypted with a `StoreKey`, which each member keeps in a
 * local "key file".
 */

import { randomUUID } from 'node:crypto'
import { clusterClock } from '../../lib/os/cluster-clock.ts'
import { inJobThread } from '../../lib/os/job-thread.ts'
import { StoreKey } from '../../platform/key-file.ts'
import { ROUTE_OVERRIDE, strictRefusal } from '../../platform/strict.ts'
import type { Operation } from '../../store/api/kv/transaction.ts'
import { BadFields } from '../../types/field-errors.ts'
import type { ImportedName, RemovedName, RevokedName, TrialInfo } from './api-types.ts'
import type { Certificates } from './certificates.ts'
import { bestCertificateByHost, certificateForHost } from './choice.ts'
import { NO_DNS_HOOK } from './dns-hook.ts'
import type { readPem } from './import/import.ts'
import {
  type IssueRequest,
  noSuchKeyText,
  notFollowedText,
  notRenewedText,
  type RemoveRequest,
  type RevokeRequest,
} from './messages.ts'
import { parseNameList, whyUntrusted } from './name-lists.ts'
import { certificatesIn, encryptKeyPair } from './pem.ts'
import { changeContextOf } from './recording.ts'
import { accountForCa, newSecrets, revocationWrites } from './replacing.ts'
import { emptyCertificate, usesDns, withOrderDueNow, withWanted } from './schedule.ts'
import { defaultDirectory, stagingConflict, trialDirectory } from './staging.ts'
import {
  type AcmeCa,
  CERTIFICATES_MAX,
  type Certificate,
  INTERNAL_CA,
  issuedCertificates,
  type OrderSettings,
  put,
  type State,
  secretsOf,
  type Trial,
  type WantedCertificate,
  type Write,
} from './store.ts'

/**
 * The timeout for opening an account at the CA. A follower may have forwarded the request, and the
 * leader must respond before that follower gives up.
 */
const CA_TIMEOUT_MS = 11_000
const PEM_BYTES_MAX = 256 * 1024
const TRIALS_MAX = 100

/** Handles one request. By default it returns the name of the changed certificate or list. */
export type Action<Body, Result = { readonly name: string }> = (
  certificates: Certificates,
  write: Write,
  body: Body,
) => Promise<Result>

/**
 * Implements `cert add`, for host names or for a key of the store that lists them (`--from-key`).
 */
export const issue: Action<IssueRequest> = async (certificates, write, request) => {
  const { store } = certificates
  const { list, names = [] } = request
  const [name = ''] = names
  const before = await store.read()
  const earlier = list ? before.lists.get(list) : before.certificates.get(name)?.wanted
  const settings = orderSettingsFor(request, earlier?.settings, before)

  const wanted = { names, settings, list: null }
  checkDnsHook(certificates, wanted)
  for (const hostNames of list ? await namesInList(certificates, list) : [names]) {
    // A certificate from a staging CA (a test CA) must not replace one that browsers trust.
    const conflict = stagingConflict(before, { ...wanted, names: hostNames })
    if (conflict !== null) throw new Error(conflict)
  }

  const authority = await registerAccount(certificates, write, { ...request, ...settings })
  await store.change(write, state => [
    put('authorities', authority.directory, authority),
    list
      ? put('lists', list, { key: list, settings })
      : put('certificates', name, withWanted(storedOrNew(state, name), wanted)),
  ])
  return { name: list ?? name }
}

/**
 * Implements `cert add --trial`, a test order whose certificate is not kept. It stores only the
 * trial and the account: certificates, their renewals and the default CA stay as they are.
 */
export const startTrial: Action<IssueRequest, TrialInfo> = async (certificates, write, request) => {
  const { store } = certificates
  const { names = [] } = request
  const [name] = names
  if (name === undefined)
    throw new Error('a trial order takes host names, not a store key that lists them')

  const before = await store.read()
  const earlier = before.certificates.get(name)?.wanted
  const realSettings = orderSettingsFor(request, earlier?.settings, before)
  const settings = { ...realSettings, directory: trialDirectory(realSettings.directory) }
  const wanted = { names, settings, list: null }
  checkDnsHook(certificates, wanted)

  // A trial for Let's Encrypt uses its staging CA, which has the same terms of service. So an
  // earlier agreement with the real CA counts. A trial never changes the e-mail address of an
  // existing account.
  const agreeToTerms = request.agreeToTerms || before.authorities.has(realSettings.directory)
  const email = hasAgreedToTerms(before, settings.directory) ? undefined : request.email
  await registerAccount(certificates, write, { ...request, ...settings, agreeToTerms, email })

  // `round` tells this trial from a later one for the same name.
  const trial = { name, round: randomUUID(), wanted, challenges: [], result: null }
  await store.change(write, state => [...trialEviction(state, name), put('trials', name, trial)])
  return describeTrial(trial)
}

/** Returns the deletion of the oldest finished trial, if the limit of trials is reached. */
function trialEviction({ trials }: State, name: string): Operation[] {
  if (trials.size < TRIALS_MAX || trials.has(name)) return []
  const ended = [...trials.values()].flatMap(trial =>
    trial.result ? { ...trial.result, ...trial } : [],
  )

  const [oldest] = ended.sort((a, b) => a.at - b.at)
  if (oldest === undefined)
    throw new Error(
      `at most ${TRIALS_MAX} trial orders can run at a time; try again when one has finished`,
    )
  return [put('trials', oldest.name, null)]
}

export function describeTrial({ name, wanted, result }: Trial): TrialInfo {
  const { error = null, issuer = null, remembered = [] } = result ?? {}
  const outcome = error === null ? 'passed' : 'failed'
  const state = result === null ? 'ordering' : outcome
  const { directory } = wanted.settings
  return { name, directory, state, error, issuer, remembered: [...remembered] }
}

/** Implements `cert revoke`. */
export const revoke: Action<RevokeRequest, RevokedName> = async (certificates, write, request) => {
  const { name, reason = 'unspecified', now, directory, ca } = request
  if (ca !== undefined && directory === undefined) throw new Error('also give --directory')
  const roots = ca === undefined ? null : certificatesIn(ca).join('')
  const authority = directory === undefined ? undefined : { directory, email: null, ca: roots }
  let serial = ''
  await certificates.store.change(write, state => {
    const certificate = requireCertificate(state, name)
    serial = certificate.issued?.serial ?? ''
    return revocationWrites(state, certificate, { reason, now, authority })
  })
  return { name, serial }
}

function checkDnsHook({ options }: Certificates, order: WantedCertificate): void {
  if (usesDns(order) && options.settings.dnsHook === null) throw new Error(NO_DNS_HOOK)
}

/** Implements `cert import`. */
export const importPair: Action<{ pem: string; isStrict?: boolean }, ImportedName> = async (
  certificates,
  write,
  { pem, isStrict },
) => {
  if (pem.length > PEM_BYTES_MAX)
    throw new Error('pem is larger than 256 KiB; import one certificate at a time')

  const { store } = certificates
  const { withStoredIntermediates } = await import('./import/import.ts')
  const given = await inJobThread<typeof readPem>('readPem', pem, clusterClock.ms())
  if (isStrict && given.strictWarnings.length > 0)
    throw new Error(strictRefusal(given.strictWarnings, ROUTE_OVERRIDE))

  const { names, fingerprint } = given.pair
  const before = await store.read()
  const name = nameForImport(before, names)
  const old = before.certificates.get(name)?.issued

  // If the import lacks an intermediate certificate, it is taken from the `stored` chains.
  // `replaced` has the chains that visitors get now. They are used to detect an import that would
  // replace a complete chain with an incomplete one.
  const now = clusterClock.ms()
  const chosen = bestCertificateByHost(issuedCertificates(before), now)
  const replaced = [old, ...names.map(host => certificateForHost(chosen, host))].flatMap(
    issued => issued?.chain ?? [],
  )
  const stored = issuedCertificates(before).map(({ chain }) => chain)
  const { pair, warnings: found } = withStoredIntermediates(given, { stored, replaced }, now)
  const warnings = [...given.strictWarnings, ...found]

  const issued = encryptKeyPair(pair, await ensureStoreKey(certificates, write), 'imported')
  await store.change(write, state => [
    put('certificates', name, { ...emptyCertificate(storedOrNew(state, name).name), issued }),
  ])

  return {
    name,
    ...(warnings.length > 0 && { warnings }),
    ...(old?.fingerprint === fingerprint && old.chain !== pair.chain && { isNewChain: true }),
  }
}

export const renew: Action<{ name: string }> = async ({ store }, write, { name }) => {
  await store.change(write, state => {
    const certificate = requireCertificate(state, name)
    if (certificate.wanted !== null)
      return [put('certificates', name, withOrderDueNow(certificate))]
    throw new Error(notRenewedText(name))
  })
  return { name }
}

export const remove: Action<RemoveRequest, RemovedName> = async (certificates, write, request) => {
  const { store, gateway } = certificates
  const { name = '', list } = request

  // Removing the last certificate makes the cluster replace its keys (see `markKeysSpent`). That is
  // possible only if this node has the current `StoreKey`.
  const canRotate = gateway.report().hasKey
  let spentMarks: Operation[] = []
  const site = (await store.read()).certificates.get(name)?.wanted?.site

  await store.change(write, state => {
    if (list && !state.lists.has(list)) throw new Error(notFollowedText(list))
    if (list) return [put('lists', list, null)]
    spentMarks = canRotate ? markKeysSpent(state, name) : []
    return [certificateRemoval(state, name), ...spentMarks]
  })
  return {
    name: list ?? name,
    ...(spentMarks.length > 0 && { replacesKeys: true }),
    ...(site && { site }),
  }
}

/**
 * When the last certificate is removed, sets the flag `isSpent`. The flag makes the cluster replace
 * the ACME account key, and usually the key that encrypts private keys. An operator may be removing
 * all certificates because these keys have leaked, so new certificates must not use them.
 */
function markKeysSpent(state: State, name: string): Operation[] {
  const secrets = secretsOf(state)
  const [last, other] = issuedCertificates(state)
  const isLast = secrets !== null && last?.name === name && other === undefined
  return isLast ? [put('secrets', '', { ...secrets, isSpent: true })] : []
}

function certificateRemoval(state: State, name: string): Operation {
  const key = requireCertificate(state, name).wanted?.list
  if (key && state.lists.has(key))
    throw new Error(
      `the store key ${key} lists ${name}, so its certificate would be ordered again: first remove the name from that list`,
    )
  return put('certificates', name, null)
}

/** Returns the name of the certificate that an import replaces, or else the import's first name. */
function nameForImport({ certificates }: State, names: readonly string[]): string {
  const replaces = (name: string) =>
    certificates.get(name)?.issued?.names.every(covered => names.includes(covered))
  const [first = ''] = names
  return certificates.has(first) ? first : (names.find(replaces) ?? first)
}

/**
 * Returns the order settings of a request. A setting that the request omits keeps its earlier
 * value.
 */
export function orderSettingsFor(
  request: IssueRequest,
  earlier: OrderSettings | undefined,
  state: State,
): OrderSettings {
  const earlierDirectory = earlier?.directory === INTERNAL_CA ? undefined : earlier?.directory
  const directory = request.directory ?? earlierDirectory ?? defaultDirectory(state)
  return {
    directory,
    dns: request.dns ?? earlier?.dns ?? false,
    keyType: request.keyType ?? earlier?.keyType ?? 'ecdsa',
    profile: request.profile ?? (earlier?.directory === directory ? earlier.profile : null),
  }
}

async function namesInList(
  { store, trust }: Certificates,
  key: string,
): Promise<(readonly string[])[]> {
  const whyRefused = whyUntrusted(trust, key)
  if (whyRefused !== null) throw new Error(`${key}: ${whyRefused}`)
  const entry = await store.row(key)
  if (entry === null) throw new Error(noSuchKeyText(key))
  const { names, faults } = parseNameList(entry.value)
  if (faults.length > 0) throw new Error(`${key}: ${faults[0]}`)
  return [...names.values()]
}

/** Whether an operator has agreed to the terms of this CA. */
function hasAgreedToTerms({ authorities, accounts }: State, directory: string): boolean {
  return authorities.has(directory) || accounts.has(directory)
}

/**
 * Creates or updates the account at the CA, and returns the CA's record for the caller to store.
 * The CA is contacted during the operator's request and not in the background, so that mistakes
 * show at once and the secret of an external account binding need not be stored.
 */
export async function registerAccount(
  certificates: Certificates,
  write: Write,
  request: Omit<IssueRequest, keyof OrderSettings> & OrderSettings,
): Promise<AcmeCa> {
  const { store } = certificates
  const { directory, profile, email, ca, binding } = request
  const roots = ca === undefined ? null : certificatesIn(ca).join('')
  await ensureStoreKey(certificates, write)

  const known = hasAgreedToTerms(store.state, directory)
    ? accountForCa(store.state, directory)
    : undefined
  const stored = { email: null, ca: null, ...known }
  const address = { directory, email: email ?? stored.email, ca: roots ?? stored.ca }
  // The CA with the latest `usedAt` is the default CA.
  const authority = { ...address, usedAt: clusterClock.ms() }
  const hasSameContact = known?.email === address.email && known.ca === address.ca
  if (hasSameContact && !binding && !profile) return authority

  const { AcmeClient } = await import('./acme.ts')
  const { openAccount, updateContact } = await import('./accounts.ts')
  const signal = AbortSignal.timeout(CA_TIMEOUT_MS)
  // Reading the directory needs no account key.
  const { meta } = await new AcmeClient({ authority, key: '', signal }).directory()

  if (meta.termsOfService && !known && !request.agreeToTerms) {
    const advice = `read the CA's terms at ${meta.termsOfService}`
    const error = { field: 'agreeToTerms', message: `${advice}, and agree` }
    throw new BadFields([error], `${advice} and add --agree-tos`)
  }
  checkProfile(profile, Object.keys(meta.profiles ?? {}))

  const context = { ...changeContextOf(certificates, write), signal }
  const { acme } = await openAccount(context, directory, { address, binding, verifiesUrl: true })
  if (known && known.email !== address.email) await updateContact(acme)
  return authority
}

function checkProfile(profile: string | null, offered: readonly string[]): void {
  if (profile === null || offered.includes(profile)) return
  throw new Error(`the CA has no profile ${profile}; it has ${offered.join(', ') || 'none'}`)
}

/**
 * Returns the key that encrypts private keys in the store, and creates it if there is none. Before
 * the first certificate it checks that a majority of the voters has the key, because data is only
 * as durable as the key that decrypts it.
 */
export async function ensureStoreKey(certificates: Certificates, write: Write): Promise<StoreKey> {
  const { store, gateway } = certificates
  if ((await store.read()).certificates.size > 0) return gateway.storeKey()

  // `hasKey` says that a member has the `StoreKey`. The index 0 waits for no log entry.
  const ownReport = await gateway.reportAt(0)
  if (!ownReport.hasKey) await createSecrets(certificates, write)

  const voters = await certificates.memberReports(({ role }) => role === 'voter')
  const lacking = voters.filter(({ hasKey }) => !hasKey)
  if (2 * lacking.length < voters.length) return gateway.storeKey()
  const reasons = lacking.map(({ node, problem }) => `${node}: ${problem}`)
  throw new Error(
    `too few members have the key file that encrypts private keys. ${reasons.join('. ')}`,
  )
}

/**
 * Creates the cluster's ACME account key, and stores which key of the key file encrypts private
 * keys. It replaces earlier keys only while there are no certificates. So if a cluster has lost its
 * key file, the operator can remove all certificates and start again.
 */
async function createSecrets({ store, options }: Certificates, write: Write): Promise<void> {
  const key = new StoreKey(await options.offers.call('ownKey'))
  const secrets = newSecrets(key)
  await store.change(write, state =>
    state.certificates.size > 0 || secretsOf(state)?.keyId === key.id
      ? []
      : [put('secrets', '', secrets)],
  )
}

/** Returns the stored record of a certificate, or a new one if the limit allows that. */
function storedOrNew({ certificates }: State, name: string): Certificate {
  const found = certificates.get(name)
  if (found || certificates.size < CERTIFICATES_MAX) return found ?? emptyCertificate(name)
  throw new Error(`a cluster has at most ${CERTIFICATES_MAX} certificates`)
}

function requireCertificate({ certificates }: State, name: string): Certificate {
  const found = certificates.get(name)
  if (found !== undefined) return found
  const other = [...certificates.values()].find(({ issued, wanted }) =>
    (issued ?? wanted)?.names.includes(name),
  )
  const advice = other ? `it is an additional name of ${other.name}` : 'see "raft-nginx cert list"'
  throw new Error(`there is no certificate ${name}: ${advice}`)
}
