/**
 * Builds the store operations that replace the ACME account key (`raft-nginx rotate`) or revoke a
 * certificate (`cert revoke`). The operations only record what is wanted. The member that orders
 * certificates then talks to the CAs (`accounts.ts`, `revoker.ts`), and resumes that work after a
 * crash.
 *
 * The stored state has three kinds of record about CAs. `secrets` is a single record, with the
 * account key that is used at every CA. `authorities` holds the operator's settings for each CA,
 * and `accounts` holds the state of the account at each CA. Both are keyed by the URL of the CA's
 * ACME directory. In both, the field `ca` holds the root certificates that verify the CA's HTTPS
 * server.
 */
import { createHash } from 'node:crypto'
import { clusterClock } from '../../lib/os/cluster-clock.ts'
import { createKeyPair, keyText } from '../../lib/os/key-pairs.ts'
import type { StoreKey } from '../../platform/key-file.ts'
import type { Operation } from '../../store/api/kv/transaction.ts'
import { certificatesIn } from './pem.ts'
import { withOrderRestarted } from './schedule.ts'
import { LETS_ENCRYPT } from './staging.ts'
import {
  type Account,
  type CaAddress,
  type Certificate,
  INTERNAL_CA,
  put,
  type Revocation,
  type Secrets,
  type State,
  secretsOf,
} from './store.ts'

/** The revocation reasons of RFC 5280, 5.3.1 that public CAs accept from a subscriber. */
export const REASON_CODES = {
  unspecified: 0,
  keyCompromise: 1,
  superseded: 4,
  cessationOfOperation: 5,
}
const FORMER_KEYS_MAX = 8

/**
 * Creates a new ACME account key, encrypted with `encryptionKey`, and its thumbprint (RFC 7638).
 */
export function newSecrets(encryptionKey: StoreKey): Secrets {
  const { publicKey, privateKey } = createKeyPair()
  const { crv, kty, x, y } = publicKey.export({ format: 'jwk' })
  return {
    keyId: encryptionKey.id,
    encryptedKey: encryptionKey.encrypt(keyText(privateKey)),
    thumbprint: createHash('sha256').update(JSON.stringify({ crv, kty, x, y })).digest('base64url'),
  }
}

/**
 * Returns the stored account at a CA, or a blank one. The result has the e-mail address and the
 * trusted root certificates that an operator has last given for this CA.
 */
export function accountForCa({ accounts, authorities }: State, directory: string): Account {
  const stored = accounts.get(directory)
  const { email = null, ca = null } = authorities.get(directory) ?? stored ?? {}
  const blank = { url: null, formerKeys: [], retry: null, limitedUntil: 0 }
  return { ...blank, ...stored, directory, email, ca }
}

function allAccounts(state: State): Account[] {
  const directories = new Set([...state.authorities.keys(), ...state.accounts.keys()])
  return [...directories].map(directory => accountForCa(state, directory))
}

/**
 * Gives the cluster a new account key. Each account record keeps the former key until its CA has
 * accepted the new key.
 */
export function newAccountKeyWrites(state: State, encryptionKey: StoreKey): Operation[] {
  const secrets = secretsOf(state)
  if (secrets === null) return []
  const { encryptedKey, thumbprint } = secrets
  const accountWrites = allAccounts(state).map(account => {
    // If the list is full, the newest former key is dropped and the oldest keys stay. A CA that has
    // accepted none of the key changes still knows only the oldest key.
    const older = account.formerKeys.slice(0, FORMER_KEYS_MAX - 1)
    const formerKeys = [...older, { encryptedKey, thumbprint }]
    return put('accounts', account.directory, { ...account, formerKeys, retry: null })
  })
  return [put('secrets', '', newSecrets(encryptionKey)), ...accountWrites]
}

export interface RevocationOptions {
  readonly reason: keyof typeof REASON_CODES
  /** Whether to revoke without waiting for the replacement. */
  readonly now?: boolean | undefined
  /** The CA that has issued the certificate, if the operator names it with `--directory`. */
  readonly authority?: CaAddress | undefined
}

/**
 * Returns the operations that start a revocation. If the cluster renews the certificate, they also
 * have it ordered again, with a new private key.
 * @throws Error for the operator
 */
export function revocationWrites(
  state: State,
  certificate: Certificate,
  { reason, now = false, authority }: RevocationOptions,
): Operation[] {
  // `issued` is the current certificate. `wanted` is set if the cluster renews the certificate.
  const { name, issued, wanted } = certificate
  if (issued === null)
    throw new Error(`${name} has not been issued yet: there is nothing to revoke`)
  const { fingerprint, serial, notAfter, encryptedKey, chain } = issued
  if (notAfter <= clusterClock.ms())
    throw new Error(`${name} has expired: there is nothing to revoke`)
  if (issued.directory === INTERNAL_CA)
    throw new Error(
      `the internal CA cannot revoke certificates: to replace the certificate and its private key, run "raft-nginx cert renew ${name}"`,
    )

  const authorities = authority ? [authority] : possibleIssuers(state, certificate)
  if (authorities.length === 0) {
    throw new Error(`the CA of ${name} is not known: name it with --directory`)
  }

  const revocation: Revocation = {
    name,
    fingerprint,
    serial,
    notAfter,
    encryptedKey,
    authorities,
    leaf: String(certificatesIn(chain)[0]),
    reason: REASON_CODES[reason],
    isAfterRenewal: wanted !== null && !now,
    state: 'waiting',
    retry: null,
    endedAt: 0,
  }
  // `withOrderRestarted` makes a new order due now.
  const renewal =
    wanted === null ? [] : [put('certificates', name, withOrderRestarted(certificate))]
  return [put('revocations', fingerprint, revocation), ...renewal]
}

/**
 * Returns the CAs that may have issued the certificate. `email` and `ca` are left null, because
 * `revoker.ts` reads them from the stored account.
 */
function possibleIssuers(state: State, { issued, wanted }: Certificate): CaAddress[] {
  const likely = [
    wanted?.settings.directory,
    issued?.issuer.startsWith("Let's Encrypt") ? LETS_ENCRYPT : undefined,
    ...state.authorities.keys(),
  ].flatMap(directory => directory ?? [])
  const directories = issued?.directory ? [issued.directory] : [...new Set(likely)]
  return directories.map(directory => ({ directory, email: null, ca: null }))
}
