/**
 * Does one member's part of a rotation of secrets: it updates the member's certificate files, or
 * fetches the new key of the key file (`certificates.key`), which encrypts the private keys in the
 * store. The leader calls `doStepAndReport` on every member until all have done the current step
 * (`rotator.ts` lists the steps). The member reads the current step from its own copy of the
 * ledger, a small table that Raft replicates, and never from the leader's request.
 *
 * The steps that replace the cluster's CA are, in order: `ca-keys` (make a new key), `ca-trust`
 * (trust both CAs), `ca-switch` (use the new certificate), `ca-retire` (trust only the new CA) and
 * `ca-share` (voters fetch the new CA's key). In `key-share`, a member fetches the key file's new
 * key. In `issue`, it checks that its nginx has the sites' new certificates.
 */

import { createPrivateKey, createPublicKey, X509Certificate } from 'node:crypto'
import { existsSync, readFileSync, rmSync } from 'node:fs'
import { rename, rm } from 'node:fs/promises'
import { dirname } from 'node:path'
import { obtainKey } from '../../access/key-file/feature.ts'
import type { Calls } from '../../lib/children/calls.ts'
import { decodeAsciiText, replaceDurably, syncDirectory } from '../../lib/os/files.ts'
import { createKeyPair, keyText } from '../../lib/os/key-pairs.ts'
import { oneAtATime } from '../../lib/os/one-at-a-time.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import type { SiteSecrets } from '../../platform/offers.ts'
import type { Config } from '../../platform/settings/config.ts'
import type { Agent } from '../../server/feature.ts'
import { nextFile } from '../../store/peers/credentials.ts'
import type { MemberReport } from '../../types/rotation.ts'
import { newCaIn, nextCertificateIn, rotationIn } from './ledger-lines.ts'
import { isBefore, isRunning, partOf, type Rotation, type Step, stepIdOf } from './plan.ts'

const BARRIER_MS = 2_000
/**
 * The report of a member that has done its step. `hasSecret` says whether the member holds the new
 * secret: the new CA's private key, or the new key of the key file. If no member holds that secret,
 * the leader creates another one.
 */
const DONE = { problem: null, hasSecret: false }
/**
 * Part of the report after a failed step. The member may hold the new secret nevertheless, so the
 * leader must not conclude that the secret is lost.
 */
const UNSURE = { hasSecret: true }

export type MemberAgent = Pick<Agent, 'config' | 'ledger' | 'logger'> & {
  readonly node: Pick<Agent['node'], 'status' | 'readBarrier'>
  readonly peers: Pick<Agent['peers'], 'reloadCredentials' | 'send'>
}

/**
 * Returns the paths of the `peer_tls` files. Returns null if the agent cannot replace them: it uses
 * no certificates, or `peer_tls.ca_key` is not set.
 */
export function nodeFilesOf({ peers, caKey }: Config): NodeFiles | null {
  return peers?.kind === 'certificates' && caKey !== undefined ? { ...peers, caKey } : null
}

export class RotationMember {
  readonly #agent: MemberAgent
  /** Handles the secrets of the sites' certificates. Null if the certificates feature is off. */
  readonly #sites: Sites | null
  readonly #oneAtATime = oneAtATime()
  /** The rotation step for which the credentials were last reloaded from the `peer_tls` files. */
  #reloadedFor = ''

  constructor(agent: MemberAgent, sites: Sites | null) {
    this.#agent = agent
    this.#sites = sites
  }

  /**
   * Does this member's part of the current step, unless that is already done, and returns a report.
   * The report's field `at` identifies the step.
   */
  async doStepAndReport(): Promise<MemberReport> {
    const { node, ledger } = this.#agent
    // While an agent catches up, its ledger passes through the steps of earlier rotations. It must
    // not perform those steps, so it first waits until it is up to date.
    const isCurrent = (await node.readBarrier(BARRIER_MS)).kind === 'ready'
    return this.#oneAtATime(async () => {
      const rotation = rotationIn(ledger)
      if (!isCurrent || !isRunning(rotation)) return { at: '', ...DONE }
      const result = await this.#doStep(rotation).catch(error => ({
        problem: messageOf(error),
        ...UNSURE,
      }))
      return { at: stepIdOf(rotation), ...result }
    })
  }

  async #doStep(rotation: Rotation): Promise<Omit<MemberReport, 'at'>> {
    const { step, keyId } = rotation
    // `partOf` names the group of secrets that a step replaces.
    if (partOf(step) === 'ca') return this.#replaceCa(step, stepIdOf(rotation))
    if (this.#sites === null) return DONE
    if (step === 'key-share' && keyId !== null) {
      const problem = await this.#receiveKey(keyId)
      return { problem, hasSecret: problem === null }
    }

    const hasGateway = this.#agent.config.server.socket !== null
    if (step !== 'issue' || !hasGateway) return DONE
    return { ...DONE, problem: await this.#sites.call('gatewayProblem') }
  }

  /** @returns why the key file still lacks the key, or null if it has it */
  async #receiveKey(id: string): Promise<string | null> {
    const { config, peers } = this.#agent
    if (await obtainKey(this.#agent, id)) return null
    return peers.send === null
      ? `keys are not sent between agents without authentication: copy the leader's key file to ${config.certificates.keyFile}`
      : 'no member that answers has the new key of the key file'
  }

  async #replaceCa(step: Step, position: string): Promise<Omit<MemberReport, 'at'>> {
    const { config, ledger, node, peers } = this.#agent
    const files = nodeFilesOf(config)
    if (files === null) {
      throw new Error(
        `this member cannot replace the CA without peer_tls.ca_key: set it in ${config.file}, and restart the agent`,
      )
    }

    if (step === 'ca-keys') {
      const keys = await prepareKey(files)
      peers.reloadCredentials()
      return { ...DONE, keys }
    }

    // Each step also repeats the earlier ones, which change nothing if they are done.
    const ca = newCaIn(ledger)
    const certificate = nextCertificateIn(ledger, config.nodeId)
    await trustCa(files, ca)
    if (isBefore('ca-trust', step)) await switchToCertificate(files, certificate)
    if (isBefore('ca-switch', step)) await retireOldCas(files, ca)

    if (this.#reloadedFor !== position) peers.reloadCredentials()
    this.#reloadedFor = position

    const { members } = node.status()
    const isVoter = members.some(({ id, role }) => id === config.nodeId && role === 'voter')
    const lacksKey = step === 'ca-share' && isVoter && !existsSync(files.caKey)
    const problem = lacksKey ? "it has not fetched the new CA's key yet: see its log" : null
    return { problem, hasSecret: hasCaKey(files, ca) }
  }
}

// Reaches the secrets of the sites' certificates, which the site manager keeps.

/** A call rejects with `SiteManagerAway` while the site manager does not run. The step then waits, and shows that as its reason. */
export type Sites = Calls<SiteSecrets>

/** Null if the engine stores no certificates. */
export function sitesOf(agent: Pick<Agent, 'engine' | 'siteManager'>): Sites | null {
  if (agent.engine.kind !== 'keys') return null
  return {
    call: (method, ...args) =>
      agent.siteManager.call('siteSecrets', method, args) as Promise<never>,
  }
}

// Updates a member's `peer_tls` files, with which agents authenticate each other, while `raft-nginx
// rotate` replaces the cluster's CA. `RotationMember` calls `prepareKey`, `trustCa`,
// `switchToCertificate` and `retireOldCas`, in this order. A new key or certificate waits in a
// "next file" (`nextFile`) beside the current one.

/** The paths of the `peer_tls` files. */
export interface NodeFiles {
  readonly ca: string
  readonly cert: string
  readonly key: string
  readonly caKey: string
}

/**
 * Creates a new key, whose private part never leaves this host. Returns the current certificate and
 * the new public key, in PEM.
 */
export async function prepareKey(files: NodeFiles): Promise<{ certificate: string; next: string }> {
  await finishSwitch(files)
  const file = nextFile(files.key)
  if (!existsSync(file)) await replaceDurably(file, keyText(createKeyPair().privateKey))
  const next = keyText(createPublicKey(readText(file)))
  return { certificate: String(readCertificate(files.cert)), next }
}

/** Adds the new CA to the trusted ones. */
export async function trustCa(files: NodeFiles, ca: X509Certificate): Promise<void> {
  const text = readText(files.ca)
  if (!text.includes(String(ca))) await replaceDurably(files.ca, `${text.trimEnd()}\n${ca}`)
}

/**
 * Switches to the new key and certificate. If the agent crashes after the key is renamed,
 * it takes the certificate from the next file when it starts again.
 */
export async function switchToCertificate(
  files: NodeFiles,
  certificate: X509Certificate,
): Promise<void> {
  await finishSwitch(files)
  const next = nextFile(files.key)
  if (isKeyOf(certificate, files.key)) return rm(next, { force: true })
  if (!isKeyOf(certificate, next)) {
    throw new Error(
      `${next} is not the private key of this node's new certificate: run "raft-nginx rotate --restart"`,
    )
  }

  // One file may hold both the certificate and the key.
  if (files.cert === files.key) {
    await replaceDurably(files.cert, certificate + readText(next))
    return rm(next)
  }

  await replaceDurably(nextFile(files.cert), String(certificate))
  await move(next, files.key)
  await finishSwitch(files)
}

/**
 * Stops trusting the old CAs, and deletes the old CA key. Afterwards only the member that created
 * the new CA has a CA key. The other voters fetch the new key from that member.
 */
export async function retireOldCas(files: NodeFiles, ca: X509Certificate): Promise<void> {
  const next = nextFile(files.caKey)
  if (isKeyOf(ca, next)) await move(next, files.caKey)
  else await rm(next, { force: true })
  // Without a pause after the check: the new key may arrive at any moment, and is fetched only once.
  if (existsSync(files.caKey) && !isKeyOf(ca, files.caKey)) rmSync(files.caKey, { force: true })
  if (readText(files.ca) !== String(ca)) await replaceDurably(files.ca, String(ca))
}

export function hasCaKey({ caKey }: NodeFiles, ca: X509Certificate): boolean {
  return isKeyOf(ca, caKey) || isKeyOf(ca, nextFile(caKey))
}

/**
 * Completes an interrupted `switchToCertificate`: if the new key is already in place, moves its
 * certificate from the next file into place too.
 */
async function finishSwitch({ cert, key }: NodeFiles): Promise<void> {
  const next = nextFile(cert)
  if (cert !== key && existsSync(next) && isKeyOf(readCertificate(next), key))
    await move(next, cert)
}

async function move(from: string, to: string): Promise<void> {
  await rename(from, to)
  await syncDirectory(dirname(to))
}

/**
 * Tells whether a file holds the private key of a certificate.
 * @throws Error if the file exists and cannot be read
 */
function isKeyOf(certificate: X509Certificate, file: string): boolean {
  const text = existsSync(file) ? readText(file) : ''
  return parsedOrNull(() => certificate.checkPrivateKey(createPrivateKey(text))) === true
}

function readCertificate(file: string): X509Certificate {
  return new X509Certificate(readText(file))
}

function readText(file: string): string {
  return decodeAsciiText(readFileSync(file))
}
