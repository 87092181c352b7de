/**
 * Implements the internal CA, which issues the certificates of sites with `--tls internal` or with
 * internal names. The leader creates its root on first use, and signs without ACME. The root's key
 * is in the store, encrypted like the sites' keys, so every leader can sign and a backup has it.
 * This CA is unrelated to the CA of the agents: no member trusts it.
 *
 * Where a stored record normally has an ACME directory URL, the constant `INTERNAL_CA` stands for
 * this CA. `context.storeKey()` returns the key that encrypts private keys in the store. In a
 * certificate's record, `wanted` says what to sign, `issued` is the current certificate, and
 * `orderAt` is the time at which the next one is due.
 */

import { createPrivateKey, hash, randomBytes } from 'node:crypto'
import {
  alternativeNames,
  authorityKeyId,
  CLOCK_SLACK_MS,
  commonName,
  EXTENSIONS,
  type NameAndKey,
  publicKeyDer,
  signCertificate,
  subjectKeyId,
} from '../../../lib/os/certificate-builder.ts'
import { clusterClock } from '../../../lib/os/cluster-clock.ts'
import { createKeyPair, keyText } from '../../../lib/os/key-pairs.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { encryptKeyPair, type KeyPair, uncheckedPair } from '../pem.ts'
import { isSameAttempt, renewalTime } from '../schedule.ts'
import {
  type Certificate,
  type ChangeContext,
  INTERNAL_CA,
  type InternalCaRoot,
  issuedCertificates,
  put,
  rootOf,
  type State,
} from '../store.ts'

const DAY_MS = 86_400_000
const SERVER_LIFETIME_MS = 90 * DAY_MS
const ROOT_LIFETIME_MS = 20 * 365 * DAY_MS
/**
 * The maximum number of bridges in a chain. A bridge is a certificate for a root's key that the
 * previous root has signed. With it, clients that trust only the previous root accept the chain.
 */
const BRIDGES_MAX = 4
/** The maximum number of certificates in one write. */
const BATCH = 250

/** Returns the certificates that the internal CA should have issued or renewed by now. */
export function dueAtInternalCa({ certificates }: State, now: number): Certificate[] {
  return [...certificates.values()].filter(
    ({ wanted, orderAt }) => wanted?.settings.directory === INTERNAL_CA && orderAt <= now,
  )
}

/** Signs and stores up to `BATCH` of the due certificates. */
export async function issueDueCertificates(context: ChangeContext): Promise<void> {
  const due = dueAtInternalCa(await context.store.read(), clusterClock.ms()).slice(0, BATCH)
  if (due.length === 0) return

  const root = await ensureRoot(context)
  const issuer = nameAndKeyOf(root.name, context.storeKey().decrypt(root.encryptedKey))
  const signed = due.map((certificate): [Certificate, KeyPair] => {
    const names = certificate.wanted?.names ?? []
    const { privateKey } = createKeyPair()
    const subject = { name: commonName(names[0]), key: privateKey }
    const leaf = sign(issuer, subject, clusterClock.ms() + SERVER_LIFETIME_MS, [
      EXTENSIONS.isNoCa,
      EXTENSIONS.signsHandshakes,
      EXTENSIONS.forServers,
      alternativeNames(names),
    ])
    return [certificate, uncheckedPair(leaf + root.bridges.join(''), privateKey, names)]
  })

  // A certificate is dropped if its record or the root has changed during the signing.
  await context.change(state =>
    signed.flatMap(([atStart, pair]) => {
      const current = state.certificates.get(atStart.name)
      if (!current || !isSameAttempt(current, atStart) || rootOf(state)?.name !== root.name)
        return []
      const origin = atStart.issued?.directory === INTERNAL_CA ? 'renewed' : 'issued'
      const issued = { ...encryptKeyPair(pair, context.storeKey(), origin), directory: INTERNAL_CA }
      return put('certificates', atStart.name, { ...current, issued, orderAt: renewalTime(issued) })
    }),
  )
}

/**
 * Returns the root of the internal CA, and creates one if there is none. After half of its
 * lifetime, the root certificate is signed again with a later expiry.
 * @throws Error for the operator
 */
export async function ensureRoot(context: ChangeContext): Promise<InternalCaRoot> {
  const state = await context.store.read()
  const root = rootOf(state)
  const storeKey = context.storeKey()
  const key = root && parsedOrNull(() => storeKey.decrypt(root.encryptedKey))

  if (root && key) {
    if (root.notAfter - clusterClock.ms() > ROOT_LIFETIME_MS / 2) return root
    // The name and the key stay the same, so clients with the earlier root certificate accept all
    // new certificates until that root expires.
    return storeRoot(context, root, { ...root, ...selfSigned(root.name, key) }, key)
  }

  if (root && issuedCertificates(state).some(({ directory }) => directory === INTERNAL_CA))
    throw new Error(
      'cannot decrypt the private key of the internal CA: restore the key file (certificates.key) with which it was encrypted',
    )

  const { made: publicPart, key: newKey } = newRoot()
  return storeRoot(context, root, { ...publicPart, bridges: [] }, newKey)
}

/**
 * Gives the CA a new root with a new key, for `raft-nginx rotate`. The old root signs the new one,
 * and sites send that bridge in their chains. So clients that trust only the old root keep working.
 * @param rotationId is stored as the root's `round`; a second call with the same value changes
 * nothing
 */
export async function replaceRoot(context: ChangeContext, rotationId: string): Promise<void> {
  const old = rootOf(await context.store.read())
  if (old === null || old.round === rotationId) return

  const { made: publicPart, key } = newRoot()
  const storeKey = context.storeKey()
  const oldKey = parsedOrNull(() => storeKey.decrypt(old.encryptedKey))
  const bridge =
    oldKey &&
    signCa(nameAndKeyOf(old.name, oldKey), nameAndKeyOf(publicPart.name, key), old.notAfter)
  const bridges = bridge ? [bridge, ...old.bridges].slice(0, BRIDGES_MAX) : []
  await storeRoot(context, old, { ...publicPart, bridges, round: rotationId }, key)
}

/** Creates a root. `made` is its name, certificate and expiry, and `key` is its private key. */
function newRoot() {
  // Clients may trust the roots of several clusters, and look them up by name.
  const name = `raft-nginx CA for sites ${randomBytes(4).toString('hex')}`
  const key = keyText(createKeyPair().privateKey)
  return { made: { name, ...selfSigned(name, key) }, key }
}

function nameAndKeyOf(name: string, pem: string): NameAndKey {
  return { name: commonName(name), key: createPrivateKey(pem) }
}

function selfSigned(name: string, key: string): Pick<InternalCaRoot, 'pem' | 'notAfter'> {
  const notAfter = Math.floor((clusterClock.ms() + ROOT_LIFETIME_MS) / 1000) * 1000
  const root = nameAndKeyOf(name, key)
  return { pem: signCa(root, root, notAfter), notAfter }
}

/**
 * Stores a root, unless a concurrent call has already replaced `old`. Returns the root that the
 * store has afterwards.
 */
async function storeRoot(
  context: ChangeContext,
  old: InternalCaRoot | null,
  root: Omit<InternalCaRoot, 'encryptedKey'>,
  key: string,
): Promise<InternalCaRoot> {
  await context.change(state =>
    rootOf(state)?.name === old?.name
      ? [put('roots', '', { ...root, encryptedKey: context.storeKey().encrypt(key) })]
      : [],
  )
  const stored = rootOf(await context.store.read())
  if (stored === null) throw new Error('the internal CA could not be stored')
  return stored
}

/**
 * Signs a CA certificate, which is a root if issuer and subject are the same. The certificate has no path length limit,
 * because after a rotation the old root signs the new root, which makes the chains longer.
 */
function signCa(issuer: NameAndKey, subject: NameAndKey, notAfter: number): string {
  return sign(issuer, subject, notAfter, [EXTENSIONS.isCa, EXTENSIONS.signsCertificates])
}

function sign(issuer: NameAndKey, subject: NameAndKey, notAfter: number, uses: Buffer[]): string {
  const validity = { notBefore: clusterClock.ms() - CLOCK_SLACK_MS, notAfter }
  const keyIds = [subjectKeyId(keyIdOf(subject)), authorityKeyId(keyIdOf(issuer))]
  return signCertificate(issuer, subject, validity, [...uses, ...keyIds])
}

/** Returns the key identifier (RFC 7093, 2). The roots that clients have installed carry it, so it must not change. */
function keyIdOf({ key }: NameAndKey): Buffer {
  return hash('sha256', publicKeyDer(key), 'buffer').subarray(0, 20)
}
