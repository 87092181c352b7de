/**
 * Decides the fields of the certificates of the cluster's own CA: the CA's certificate, the certificates by which nodes
 * authenticate each other, and the certificate that a voter presents to operators.
 */

import {
  createPrivateKey,
  createPublicKey,
  hash,
  type KeyObject,
  X509Certificate,
} from 'node:crypto'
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
  subjectOf,
  type Validity,
} from '../../lib/os/certificate-builder.ts'
import { createKeyPair, keyText } from '../../lib/os/key-pairs.ts'
import { VOTER_URI } from '../../lib/os/operator-name.ts'
import type { NodeId } from '../../raft/types.ts'
import { clusterUri, type HostRole, nodeUri, roleUri } from '../../store/peers/credentials.ts'

const DAY_MS = 86_400_000
/** The length of a point on the curve P-256, with which the DER of a public key ends. */
const POINT_BYTES = 65

/** A certificate and its private key, both in PEM format. */
export interface CertificateAndKey {
  readonly certificate: string
  readonly key: string
}

interface CaRequest {
  readonly cluster: string
  readonly from: Date
  readonly days: number
}

/** The node that a certificate is for. */
export interface NodeNames {
  readonly cluster: string
  readonly node: NodeId
  /** If it is omitted, the certificate names no role, and the node's role comes only from the list of members. */
  readonly role?: HostRole | undefined
  /** The node's host names and IP addresses, so that the certificate can serve HTTPS too. */
  readonly hosts: readonly string[]
}

/** `notBefore` is the start of the validity in Unix ms. By default it is shortly before `from`. */
type NodeRequest = CaRequest & NodeNames & { readonly notBefore?: number }

/** Creates the CA of one cluster, with a P-256 key. It can sign certificates of nodes, but no other CA. */
export function createCaCertificate(request: CaRequest): CertificateAndKey {
  const { cluster, from } = request
  const { privateKey: key } = createKeyPair()
  const name = commonName(`raft-nginx CA ${from.toISOString().slice(0, 10)} of ${cluster}`)
  const certificate = signCertificate({ name, key }, { name, key }, validityOf(request), [
    EXTENSIONS.isLastCa,
    EXTENSIONS.signsCertificates,
    alternativeNames([], [clusterUri(cluster)]),
    subjectKeyId(keyIdOf(key)),
  ])
  return { certificate, key: keyText(key) }
}

/** Creates a key for a node, and its certificate. */
export function issueNodeCertificate(
  ca: CertificateAndKey,
  request: NodeRequest,
): CertificateAndKey {
  const key = keyText(createKeyPair().privateKey)
  return { certificate: signNodeCertificate(ca, request, key), key }
}

/** Issues the certificate of a node, for client and server authentication. It expires no later than the CA's. */
export function signNodeCertificate(
  ca: CertificateAndKey,
  request: NodeRequest,
  keyPem: string,
): string {
  const { cluster, node, role, hosts } = request
  const issuer = issuerOf(ca)
  const key = createPublicKey(keyPem)
  const wanted = validityOf(request)
  const notBefore = request.notBefore ?? wanted.notBefore
  const notAfter = Math.min(wanted.notAfter, issuer.notAfter)
  return signCertificate(issuer, { name: commonName(node), key }, { notBefore, notAfter }, [
    EXTENSIONS.isNoCa,
    EXTENSIONS.signsHandshakes,
    EXTENSIONS.forPeers,
    alternativeNames(hosts, [nodeUri(cluster, node), ...(role ? [roleUri(role)] : [])]),
    subjectKeyId(keyIdOf(key)),
    authorityKeyId(keyIdOf(issuer.key)),
  ])
}

/**
 * Issues the certificate that a voter presents to operators, for the hosts of its node certificate.
 * The certificate is valid as long as the CA. A shorter lifetime would protect nothing: its private
 * key exists only in the agent's memory, and whoever can read that memory can also get the CA's
 * key.
 */
export function signVoterCertificate(
  ca: CertificateAndKey,
  nodePem: string,
  keyPem: string,
): string {
  const issuer = issuerOf(ca)
  const node = new X509Certificate(nodePem)
  return signCertificate(issuer, { name: subjectOf(node), key: createPublicKey(keyPem) }, issuer, [
    EXTENSIONS.forServers,
    // The command line recognizes a voter by the name `VOTER_URI`.
    alternativeNames(hostsIn(node), [VOTER_URI]),
    authorityKeyId(keyIdOf(issuer.key)),
  ])
}

export function hostsIn({ subjectAltName = '' }: X509Certificate): string[] {
  return subjectAltName.match(/(?<=(?:^|, )(?:DNS|IP Address):)[\w.:*-]+/g) ?? []
}

function issuerOf({ certificate, key }: CertificateAndKey): NameAndKey & Validity {
  const ca = new X509Certificate(certificate)
  const validity = { notBefore: Date.parse(ca.validFrom), notAfter: Date.parse(ca.validTo) }
  return { name: subjectOf(ca), key: createPrivateKey(key), ...validity }
}

function validityOf({ from, days }: CaRequest): Validity {
  return { notBefore: from.getTime() - CLOCK_SLACK_MS, notAfter: from.getTime() + days * DAY_MS }
}

/** The usual key identifier (RFC 5280, 4.2.1.2), which `openssl` also gives an operator's own CA. */
function keyIdOf(key: KeyObject): Buffer {
  return hash('sha1', publicKeyDer(key).subarray(-POINT_BYTES), 'buffer')
}
