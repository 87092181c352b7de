/**
 * Performs the leader's part of each step of a rotation of secrets; `rotator.ts` lists the steps
 * and calls `takeStep` repeatedly. A call returns either what the step still waits for, or the next
 * state to store. Any later leader can repeat a step.
 *
 * The steps `ca-…` replace the cluster's CA: `ca-keys` is the first, and `ca-share` the last.
 * `key-share` and `key-switch` distribute and then use a new key of the key file
 * (`certificates.key`), which encrypts the private keys in the store. `account` replaces the ACME
 * account key, and `sites` the keys of the sites' certificates. The last step waits for the new
 * certificates.
 */

import { createPublicKey, X509Certificate } from 'node:crypto'
import { clusterClock } from '../../lib/os/cluster-clock.ts'
import { replaceDurably } from '../../lib/os/files.ts'
import { isP256, keyText } from '../../lib/os/key-pairs.ts'
import { addToKeyFile, StoreKey } from '../../platform/key-file.ts'
import type { LedgerEdit } from '../../raft/ledger.ts'
import { nextFile } from '../../store/peers/credentials.ts'
import type { Item } from '../../types/rotation.ts'
import { certifyNodeKey, newCa, nextCertificateSubject } from '../join/feature.ts'
import { certificateEdits, finishCaChangeEdits } from './ledger-lines.ts'
import { type MemberAgent, nodeFilesOf, type Sites } from './member.ts'
import {
  adaptToMembers,
  atNextStep,
  evaluateReports,
  type MemberStepResponse,
  newRotation,
  partOf,
  type Rotation,
  type RotationStart,
} from './plan.ts'

/** What the steps need from the leader's agent. */
export interface LeaderAgent extends Pick<MemberAgent, 'config' | 'ledger' | 'node'> {
  /** Handles the secrets of the sites' certificates. Null if the certificates feature is off. */
  readonly sites: Sites | null
  /** Returns the fields for a rotation that would begin now, including the current members. */
  rotationStart(): RotationStart
  /** Asks every member to do its part of the step, and collects their reports. */
  askMembers(): Promise<MemberStepResponse[]>
  /**
   * Pauses briefly. During the pause, each host's relay (the process that passes nginx's requests
   * to other nodes while the agent is down) reads the changed credential files, and the connections
   * and requests that use the old secrets are replaced.
   */
  settle(): Promise<void>
}

/**
 * What the step still waits for; or the rotation's next state, with further edits of the ledger.
 */
export type StepOutcome =
  | { readonly waiting: readonly Item[] }
  | { readonly next: Rotation; readonly edits?: readonly LedgerEdit[] }

export async function takeStep(leader: LeaderAgent, rotation: Rotation): Promise<StepOutcome> {
  // If the members have changed, the rotation is updated first, or begins again.
  const changed = adaptToMembers(rotation, leader.rotationStart())
  if (changed !== null) return { next: changed }
  // A part is a group of secrets that the operator can name, such as `ca` or `sites`.
  if (partOf(rotation.step) === 'ca') return replaceCa(leader, rotation)

  const { sites } = leader
  if (sites === null) return { next: atNextStep(rotation) }
  switch (rotation.step) {
    case 'key-share':
      return shareKey(leader, rotation)
    case 'key-switch':
      await sites.call('reencryptWithKey', rotation.keyId ?? '')
      // `reencryptWithKey` encrypts the stored private keys with the new key. A request that began
      // earlier may still store one under the old key afterwards, so `reencryptWithKey` runs again
      // after a pause.
      await leader.settle()
      await sites.call('reencryptWithKey', rotation.keyId ?? '')
      break
    case 'account': {
      // The old account key's thumbprint is stored before the key is replaced. If a later leader
      // repeats this step, it then does not replace the new key again.
      const thumbprint = rotation.thumbprint ?? (await sites.call('thumbprint'))
      if (thumbprint !== rotation.thumbprint) return { next: { ...rotation, thumbprint } }
      if (thumbprint !== null) await sites.call('replaceAccountKey', thumbprint)
      break
    }
    case 'sites':
      await sites.call('replaceSiteKeys', rotation.id)
      break
    default:
      return awaitIssued(leader, sites, rotation)
  }
  return { next: atNextStep(rotation) }
}

async function replaceCa(leader: LeaderAgent, rotation: Rotation): Promise<StepOutcome> {
  const responses = await leader.askMembers()
  const waiting = evaluateReports(rotation, responses)

  // `lost` means that no member has the new CA's key, so the rotation starts again.
  if (waiting === 'lost') return { next: newRotation(rotation, rotation, leader.rotationStart()) }
  if (waiting.length > 0) return { waiting }

  const next = atNextStep(rotation)
  if (rotation.step === 'ca-keys') return { next, edits: await createCa(leader, responses) }
  await leader.settle()
  // `finishCaChangeEdits` makes the members' old keys and all join tokens invalid.
  return { next, edits: rotation.step === 'ca-share' ? finishCaChangeEdits(leader.ledger) : [] }
}

/**
 * Creates the new CA and the members' next certificates. The old CA signs none of them: its key may
 * be stolen, so its signature would prove nothing.
 */
async function createCa(
  leader: LeaderAgent,
  responses: readonly MemberStepResponse[],
): Promise<LedgerEdit[]> {
  const { config, node, ledger } = leader
  const files = nodeFilesOf(config)
  if (files === null) throw new Error(`${config.file} has no peer_tls.ca_key`)
  const ca = newCa(config.clusterName)

  const members = node.status().members.map(member => {
    // A member reports its current certificate, and its new public key (`next`).
    const keys = responses.find(({ id }) => id === member.id)?.report?.keys
    const publicKey = keys && createPublicKey(keys.next)
    if (!publicKey || !isP256(publicKey)) throw new Error(`${member.id} has sent no new key`)
    const present = new X509Certificate(keys.certificate)
    const subject = { ...nextCertificateSubject(config.clusterName, member, present), publicKey }
    const next = new X509Certificate(certifyNodeKey(ca, subject, clusterClock.ms()))
    return { id: member.id, present, next }
  })

  // The new CA's key waits in a file beside the current one, until the members have switched.
  await replaceDurably(nextFile(files.caKey), keyText(ca.key))
  return certificateEdits(ledger, ca.certificate, members)
}

/**
 * Creates the new key of the key file, and waits until every member has it. Nothing is encrypted
 * with the new key until then.
 */
async function shareKey(leader: LeaderAgent, rotation: Rotation): Promise<StepOutcome> {
  if (rotation.keyId !== null) {
    const waiting = evaluateReports(rotation, await leader.askMembers())
    if (waiting !== 'lost') return waiting.length > 0 ? { waiting } : { next: atNextStep(rotation) }
  }
  // There is no new key yet, or no member has it any more.
  const key = new StoreKey()
  await addToKeyFile(leader.config.certificates.keyFile, key)
  return { next: { ...rotation, keyId: key.id } }
}

/**
 * Waits until the ACME CAs have issued the new certificates and all gateways serve them. Only then
 * are the old certificates revoked, if the operator has asked for that.
 */
async function awaitIssued(
  leader: LeaderAgent,
  sites: Sites,
  rotation: Rotation,
): Promise<StepOutcome> {
  const { parts, revoke } = rotation
  const hasSites = parts.includes('sites')
  // The order matters: the list of replaced certificates is read first, and the members are asked
  // afterwards. A member's report of success then covers every certificate in that list.
  const before = await sites.call('progress')
  const evaluation = hasSites || revoke ? evaluateReports(rotation, await leader.askMembers()) : []
  // `lost` cannot occur in this step, which distributes no secret.
  const gatewaysBehind = evaluation === 'lost' ? [] : evaluation
  if (revoke && gatewaysBehind.length === 0) await sites.call('revoke', before.revocable)

  // `accounts`, `orders` and `revocations` list the requests to ACME CAs that are still open.
  const waiting = [
    ...(parts.includes('account') ? before.accounts : []),
    ...(hasSites ? before.orders : []),
    ...gatewaysBehind,
    ...(revoke ? (await sites.call('progress')).revocations : []),
  ]
  return waiting.length > 0 ? { waiting } : { next: atNextStep(rotation) }
}
