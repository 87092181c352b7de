/**
 * Reads, creates and uses the cluster's certificate authority (CA), which issues the certificates
 * by which agents authenticate each other. Its certificate is in the file `peer_tls.ca`, and every
 * voter has its key in `peer_tls.ca_key`. `init`, `join` and the renewal of certificates use these
 * functions.
 *
 * `peer_tls` is the group of settings that names the agent's TLS files. A certificate's `hosts` are the node's DNS
 * names and IP addresses.
 */

import { createPrivateKey, type KeyObject, X509Certificate } from 'node:crypto'
import { existsSync } from 'node:fs'
import { decodeAsciiText, readPrivately } from '../../lib/os/files.ts'
import { isP256, keyText } from '../../lib/os/key-pairs.ts'
import type { Config } from '../../platform/settings/config.ts'
import type { Member } from '../../raft/configuration.ts'
import { type Credentials, hostRoleOf, readCredentials } from '../../store/peers/credentials.ts'
import {
  type CertificateAndKey,
  createCaCertificate,
  hostsIn,
  type NodeNames,
  signNodeCertificate,
} from './signing.ts'

const CERTIFICATE_DAYS = 365

export interface Ca {
  readonly certificate: X509Certificate
  readonly key: KeyObject
}

/** The contents of the files of `peer_tls`: the CAs, and this node's certificate and key. */
export type Certificates = Extract<Credentials, { kind: 'certificates' }>

/**
 * Reads the files of `peer_tls`.
 * @throws Error for the operator if the node has no `peer_tls`, or its files are not valid
 */
export function readCertificates({ file, peers, clusterName, nodeId }: Config): Certificates {
  // `peers` is the parsed `peer_tls`, or another way in which the agents authenticate each other.
  const found = peers && readCredentials(peers, { clusterId: clusterName, nodeId })
  if (found?.kind !== 'certificates') throw new Error(`${file} has no peer_tls`)
  return found
}

/**
 * Reads the CA, or returns null if this node does not have the CA's key.
 * @throws Error for the operator if the key cannot be used
 */
export function readCa(config: Config): Ca | null {
  const { caKey: file } = config
  if (file === undefined || !existsSync(file)) return null
  return requireCaForKey(readCertificates(config), decodeAsciiText(readPrivately(file)), file)
}

/**
 * Finds the CA that a key belongs to.
 * @param source names the key in error messages
 */
export function requireCaForKey(
  { authorities }: Pick<Certificates, 'authorities'>,
  pem: string,
  source: string,
): Ca {
  let key: KeyObject
  try {
    key = createPrivateKey(pem)
  } catch (cause) {
    throw new Error(`${source} is not a private key in PEM format without a passphrase`, { cause })
  }

  const certificate = authorities.find(authority => authority.checkPrivateKey(key))
  if (certificate === undefined) throw new Error(`${source} is not the key of a CA in peer_tls.ca`)
  if (!isP256(key)) throw new Error(`${source} must be an ECDSA key on the curve P-256`)
  return { certificate, key }
}

export { issuerOf } from '../../store/peers/credentials.ts'

/** The node that a certificate is for. */
export type CertificateSubject = NodeNames & { readonly publicKey: KeyObject }

/**
 * Returns the subject of a member's next certificate: its current role, with the hosts and the key
 * of its old certificate.
 */
export function nextCertificateSubject(
  cluster: string,
  member: Pick<Member, 'id' | 'role'>,
  old: X509Certificate,
): CertificateSubject {
  // A certificate's role is `voter` or `replica`. A learner gets the role `voter`.
  const role = hostRoleOf(member)
  return { cluster, node: member.id, role, hosts: hostsIn(old), publicKey: old.publicKey }
}

/**
 * Issues a node's certificate, which expires in a year, and returns it in PEM. Its validity starts
 * when the CA's does. The current time is not used as the start, because this voter's clock may
 * have jumped ahead. The other hosts would then refuse the new certificate as not yet valid.
 */
export function certifyNodeKey(ca: Ca, subject: CertificateSubject, nowMs: number): string {
  const notBefore = Date.parse(ca.certificate.validFrom)
  const request = { ...subject, from: new Date(nowMs), notBefore, days: CERTIFICATE_DAYS }
  return signNodeCertificate(caInPem(ca), request, keyText(subject.publicKey))
}

export function caInPem({ certificate, key }: Ca): CertificateAndKey {
  return { certificate: certificate.toString(), key: keyText(key) }
}

/** The CA's certificate is valid for 100 years, because it is never renewed automatically. */
const CA_DAYS = 36_500

export function newCa(cluster: string): Ca {
  const pair = createCaCertificate({ cluster, from: new Date(), days: CA_DAYS })
  return { certificate: new X509Certificate(pair.certificate), key: createPrivateKey(pair.key) }
}
