/**
 * Runs four background tasks in every agent that has the setting `peer_tls.ca_key`. They renew the
 * node's certificate, fetch the key of the cluster's CA once the node is a voter, delete that key
 * if the node has become a replica, and save the addresses of the members. `registrar.ts` answers
 * the requests on the other voters.
 */

import { createPrivateKey, X509Certificate } from 'node:crypto'
import { rm } from 'node:fs/promises'
import type { Cancel } from '../../lib/os/clock.ts'
import { replaceDurably } from '../../lib/os/files.ts'
import { fingerprintOf, keyText } from '../../lib/os/key-pairs.ts'
import { withoutOverlap } from '../../lib/os/one-at-a-time.ts'
import { pauseAfter } from '../../lib/pure/backoff.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { type SendToAgent, sendToOperatorPort } from '../../platform/agent-client.ts'
import { askAgent } from '../../platform/gather/members.ts'
import type { Identity } from '../../raft/types.ts'
import type { MemberStatus } from '../../store/api/node-api.ts'
import {
  type HostRole,
  hostRoleOf,
  nodeInCertificate,
  roleInCertificate,
} from '../../store/peers/credentials.ts'
import { isExposed } from '../../store/peers/member-keys.ts'
import { type Certificates, issuerOf, readCa, readCertificates, requireCaForKey } from './ca.ts'
import { rememberMembers } from './known-members.ts'
import {
  CA_KEY_PATH,
  type ProvenMessage,
  pemReply,
  RENEWAL_PATH,
  signStatement,
} from './messages.ts'
import {
  BARRIER_MS,
  type RegistrarOptions,
  renewCertificate,
  requireCurrentMembers,
} from './registrar.ts'

/**
 * A certificate is renewed this long before it expires, so a node can be switched off for 240 days
 * and still have a valid certificate.
 */
const RENEW_BEFORE_MS = 240 * 86_400_000
const POLL_MS = 250
const REPEAT_MS = 3_600_000
const RETRY = { firstMs: 500, maxMs: 60_000 }
const REQUEST_MS = 5_000
const FIRST_CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/

export interface UpkeepOptions extends RegistrarOptions {
  /**
   * Holds the "incarnation", the id of this node's data directory. The signature of each request
   * covers that id.
   */
  readonly identity: Identity
  /** The paths of `peer_tls.cert` and `peer_tls.ca_key`. */
  readonly files: { readonly cert: string; readonly caKey: string }
  /** Makes new connections use the files of `peer_tls` as they are now. */
  readonly reload: () => void
}

/** @returns the functions that stop the tasks */
export function startUpkeep(options: UpkeepOptions): Cancel[] {
  return [
    repeat(options, renewIfDue, 'the certificate of this node is not renewed yet'),
    repeat(options, fetchCaKey, 'this node cannot issue certificates yet'),
    repeat(options, dropCaKey, 'this replica still has the key of the CA'),
    repeat(options, saveMembers, 'the addresses of the members are not saved yet'),
  ]
}

/**
 * Runs a task after each change of the membership, once an hour, and soon after it has failed.
 * @param failure begins the warning that is logged when the task fails
 */
function repeat(
  options: UpkeepOptions,
  task: (options: UpkeepOptions) => Promise<void>,
  failure: string,
): Cancel {
  const { node, clock, log } = options
  let lastMembers: readonly MemberStatus[] | null = null
  let dueAt = 0
  let failures = 0
  let lastProblem: string | null = null

  const runIfDue = async (): Promise<void> => {
    const { members } = node.status()
    if (members === lastMembers && clock.now() < dueAt) return
    lastMembers = members
    const problem = await task(options).then(() => null, messageOf)
    failures = problem === null ? 0 : failures + 1
    dueAt = clock.now() + (failures === 0 ? REPEAT_MS : pauseAfter(failures, RETRY))
    if (problem !== null && problem !== lastProblem) log.warn({}, `${failure}: ${problem}`)
    lastProblem = problem
  }
  return clock.every(POLL_MS, withoutOverlap(runIfDue))
}

/** Renews the certificate if it expires soon, or if the role in it differs from the node's current role. */
async function renewIfDue(options: UpkeepOptions): Promise<void> {
  const { config, clock, files, log, send } = options
  const ownFiles = readCertificates(config)
  const expiry = expiryOf(new X509Certificate(ownFiles.cert))
  // No certificate outlasts its CA, so a renewal helps only if a CA expires later.
  const canBeExtended = ownFiles.authorities.some(authority => expiryOf(authority) > expiry)
  const endsSoon = expiry - clock.clusterMs() <= RENEW_BEFORE_MS && canBeExtended
  if (!endsSoon && !(await hasOutdatedRole(options, ownFiles))) return

  const request = signedRequest('renewal', ownFiles, options.identity)
  const check = (pem: string) => checkRenewed(options, ownFiles, pem)
  // If either side's certificate has expired, mutual TLS fails, and only the HTTP port works.
  const onAnyPort: SendToAgent = (...args) => send(...args).catch(() => sendToOperatorPort(...args))
  const pem = (await maySignItself(options))
    ? check(await renewCertificate(options, request))
    : await askVoters({ ...options, send: onAnyPort }, RENEWAL_PATH, request, check)

  // `raft-nginx rotate` may have replaced the node's key and certificate meanwhile. The renewed
  // certificate is then for the old key, and is dropped.
  if (readCertificates(config).cert !== ownFiles.cert) return
  // Only the first certificate is replaced, because the file may also hold intermediate
  // certificates or the private key.
  await replaceDurably(files.cert, ownFiles.cert.replace(FIRST_CERTIFICATE, pem.trimEnd()))
  options.reload()
  const expires = new Date(expiryOf(new X509Certificate(pem)))
  log.info({ expires }, 'renewed the certificate of this node')
}

/**
 * Whether the role in the certificate differs from the node's current role. That happens when an operator removes the
 * node and adds it again in a new role. A certificate without a role stays until it is renewed.
 */
async function hasOutdatedRole(options: UpkeepOptions, ownFiles: Certificates): Promise<boolean> {
  const certifiedRole = roleInCertificate(new X509Certificate(ownFiles.cert).subjectAltName)
  const differs = () =>
    certifiedRole !== null && certifiedRole !== (ownRole(options) ?? certifiedRole)
  if (!differs()) return false
  // The role may only seem to differ because this node is behind, so it catches up first.
  await requireCurrentMembers(options)
  return differs()
}

/** Returns this node's role, or null if the cluster does not know it as a connected member yet. */
function ownRole({ config, node }: UpkeepOptions): HostRole | null {
  const member = node.status().members.find(({ id }) => id === config.nodeId)
  // A certificate's role is `voter` or `replica`. A learner counts as a voter.
  return member?.identified ? hostRoleOf(member) : null
}

/**
 * Deletes the CA's key on a former voter that is now a replica. To become a replica, a voter is first removed. That
 * removal marks the CA as "exposed" in the ledger (the cluster's replicated records about hosts), because the voter may
 * have kept the key. So the key is deleted only if the CA has that mark.
 */
async function dropCaKey(options: UpkeepOptions): Promise<void> {
  const { config, node, files, log } = options
  const authority = ownRole(options) === 'replica' ? readCa(config) : null
  const { ledger = new Map() } = node.status()
  if (authority === null || !isExposed(ledger, fingerprintOf(authority.certificate.publicKey)))
    return

  await requireCurrentMembers(options)
  if (ownRole(options) !== 'replica') return
  await rm(files.caKey, { force: true })
  log.info({}, 'deleted the key of the CA: this node is a replica')
}

/**
 * Whether this node may renew its own certificate. The node needs the CA's key, and must first
 * catch up with the leader. A node that was removed while it was switched off would still find
 * itself in its outdated list of members.
 */
async function maySignItself({ config, node }: UpkeepOptions): Promise<boolean> {
  // An unusable CA key is ignored here, because the task `fetchCaKey` logs that error.
  if (parsedOrNull(() => readCa(config)) === null) return false
  return (await node.readBarrier(BARRIER_MS)).kind === 'ready'
}

/**
 * Verifies a renewed certificate, because the response may have come over plain HTTP, from anybody.
 */
function checkRenewed(options: UpkeepOptions, ownFiles: Certificates, pem: string): string {
  const { config } = options
  const current = new X509Certificate(ownFiles.cert)
  const renewed = new X509Certificate(pem)
  const isOwn =
    issuerOf(renewed, ownFiles.authorities) !== undefined &&
    renewed.publicKey.equals(current.publicKey) &&
    nodeInCertificate(config.clusterName, renewed.subjectAltName) === config.nodeId
  if (!isOwn) throw new Error('the response is not a certificate for this node')

  const newRole = roleInCertificate(renewed.subjectAltName)
  const hasNewRole =
    newRole !== roleInCertificate(current.subjectAltName) && newRole === ownRole(options)
  const isUseful = hasNewRole && expiryOf(renewed) > options.clock.clusterMs()
  if (isUseful || expiryOf(renewed) > expiryOf(current)) return renewed.toString()
  throw new Error(
    'the renewed certificate does not expire later than the current certificate: compare the clocks of this host and the voters',
  )
}

/** Fetches the CA's key from another voter, if this node is a voter and lacks it. */
async function fetchCaKey(options: UpkeepOptions): Promise<void> {
  const { config, node, files, log } = options
  const isVoter = node
    .status()
    .members.some(({ id, role }) => id === config.nodeId && role === 'voter')
  if (readCa(config) !== null || !isVoter) return

  const ownFiles = readCertificates(config)
  const request = signedRequest('ca-key', ownFiles, options.identity)
  const check = (pem: string) => requireCaForKey(ownFiles, pem, 'the response')
  const { key } = await askVoters(options, CA_KEY_PATH, request, check)
  await replaceDurably(files.caKey, keyText(key))
  log.info({}, 'received the key of the CA: this node can issue certificates')
}

async function saveMembers(options: UpkeepOptions): Promise<void> {
  if (options.node.status().members.length === 0) return
  const addresses = otherMembers(options).map(({ address }) => address)
  await rememberMembers(options.config, options.identity, addresses)
}

/** Asks the voters in turn, until `check` accepts a response. */
async function askVoters<Result>(
  options: UpkeepOptions,
  path: string,
  request: ProvenMessage,
  check: (pem: string) => Result,
): Promise<Result> {
  const { config, send } = options
  const voters = otherMembers(options).filter(({ role }) => role === 'voter')
  // The addresses in the setting `join` are tried too, since members may have moved meanwhile.
  const configured = (config.join?.via ?? []).filter(via =>
    voters.every(({ address }) => address !== via),
  )

  const call = { method: 'POST', path, body: request, timeoutMs: REQUEST_MS } as const
  const problems: string[] = []
  for (const to of [...voters, ...configured.map(address => ({ address }))]) {
    try {
      return check((await askAgent(send, to, { ...call, parse: pemReply.parse })).pem)
    } catch (error) {
      problems.push(`${to.address}: ${messageOf(error)}`)
    }
  }
  throw new Error(problems.join('; ') || 'there is no other voter that could issue a certificate')
}

/**
 * Returns the other members. Connected ones come first, because a request to an unreachable host
 * fails only after a timeout.
 */
function otherMembers({ node }: UpkeepOptions): readonly MemberStatus[] {
  const { id: ownId, members, links } = node.status()
  const rank = ({ id }: MemberStatus) =>
    links.some(link => link.peer === id && link.connected) ? 0 : 1
  return members
    .filter(({ id, address }) => id !== ownId && address !== '')
    .sort((a, b) => rank(a) - rank(b))
}

/**
 * Builds a request from the node's certificate, and signs it with the node's private key. The voter
 * checks that signature, the `proof`.
 */
function signedRequest(
  purpose: 'renewal' | 'ca-key',
  { cert, key }: Certificates,
  { incarnation }: Identity,
): ProvenMessage {
  // The certificate is re-encoded, because the text of its file may contain the private key too.
  const message = new X509Certificate(cert).toString()
  return { message, proof: signStatement([purpose, message, incarnation], createPrivateKey(key)) }
}

function expiryOf({ validTo }: X509Certificate): number {
  return new Date(validTo).getTime()
}
