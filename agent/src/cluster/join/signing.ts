/**
 * Builds and signs the X.509 certificates of the cluster's own CA: the CA's certificate, the
 * certificates by which nodes authenticate each other, and the certificate that a voter presents to
 * operators. `ca.ts` and `raft-nginx tls` use it. Import it on demand, because the X.509 library is
 * slow to load.
 */
import { webcrypto } from 'node:crypto'
import { isIP } from 'node:net'
import { VOTER_URI } from '../../lib/os/operator-name.ts'
import {
  AuthorityKeyIdentifierExtension,
  BasicConstraintsExtension,
  cryptoProvider,
  ExtendedKeyUsage,
  ExtendedKeyUsageExtension,
  type JsonGeneralName,
  KeyUsageFlags,
  KeyUsagesExtension,
  PemConverter,
  PublicKey,
  SubjectAlternativeNameExtension,
  SubjectKeyIdentifierExtension,
  X509Certificate,
  X509CertificateGenerator,
} from '../../lib/os/x509.ts'
import type { NodeId } from '../../raft/types.ts'
import { clusterUri, type HostRole, nodeUri, roleUri } from '../../store/peers/credentials.ts'

const KEY = { name: 'ECDSA', namedCurve: 'P-256' } as const
const SIGNATURE = { ...KEY, hash: 'SHA-256' } as const
const DAY_MS = 86_400_000
/** Certificates are backdated by this much, so that hosts with a slow clock accept them at once. */
const CLOCK_SLACK_MS = 3_600_000

/** A certificate and its private key, both in PEM format. */
export interface CertificateAndKey {
  readonly certificate: string
  readonly key: string
}

export interface CaRequest {
  readonly cluster: string
  readonly from: Date
  readonly days: number
}

export interface NodeCertificateRequest extends CaRequest {
  readonly node: NodeId
  /**
   * The node's role. If it is omitted, the certificate names no role, and the node's role comes
   * only from the list of members.
   */
  readonly role?: HostRole | undefined
  /** The node's host names and IP addresses, so that the certificate can serve HTTPS too. */
  readonly hosts: readonly string[]
  /** The start of the validity. By default it is shortly before `from`. */
  readonly notBefore?: Date
}

/** Creates the CA of one cluster, with a P-256 key. It can sign certificates of nodes, but no other CA. */
export async function createCaCertificate({
  cluster,
  from,
  days,
}: CaRequest): Promise<CertificateAndKey> {
  const keys = await createKeyPair()
  const certificate = await X509CertificateGenerator.createSelfSigned(
    {
      serialNumber: serialNumber(),
      name: distinguishedName(`raft-nginx CA ${from.toISOString().slice(0, 10)} of ${cluster}`),
      ...validity(from, days),
      signingAlgorithm: SIGNATURE,
      keys,
      extensions: [
        // The arguments say: it is a CA, it allows no CA below it, and the extension is critical.
        new BasicConstraintsExtension(true, 0, true),
        new KeyUsagesExtension(KeyUsageFlags.keyCertSign | KeyUsageFlags.cRLSign, true),
        new SubjectAlternativeNameExtension([{ type: 'url', value: clusterUri(cluster) }]),
        await SubjectKeyIdentifierExtension.create(keys.publicKey),
      ],
    },
    webcrypto,
  )
  return toPem(certificate, keys.privateKey)
}

/** Creates a key for a node, and its certificate. */
export async function issueNodeCertificate(
  authority: CertificateAndKey,
  request: NodeCertificateRequest,
): Promise<CertificateAndKey> {
  const keys = await createKeyPair()
  const publicKey = (await PublicKey.create(keys.publicKey)).toString('pem')
  const certificate = await signNodeCertificate(authority, request, publicKey)
  return toPem(new X509Certificate(certificate), keys.privateKey)
}

/** Issues the certificate of a node, for client and server authentication. It expires no later than the CA's. */
export async function signNodeCertificate(
  authority: CertificateAndKey,
  request: NodeCertificateRequest,
  publicKeyPem: string,
): Promise<string> {
  const { cluster, node, role, hosts, from, days } = request
  const ca = new X509Certificate(authority.certificate)
  const publicKey = new PublicKey(publicKeyPem)
  const { notBefore, notAfter } = validity(from, days)
  const names: JsonGeneralName[] = [
    { type: 'url', value: nodeUri(cluster, node) },
    ...(role === undefined ? [] : [{ type: 'url', value: roleUri(role) } as const]),
    ...hosts.map((value): JsonGeneralName => ({ type: isIP(value) === 0 ? 'dns' : 'ip', value })),
  ]

  const certificate = await X509CertificateGenerator.create(
    {
      serialNumber: serialNumber(),
      subject: distinguishedName(node),
      issuer: ca.subjectName,
      notBefore: request.notBefore ?? notBefore,
      notAfter: new Date(Math.min(notAfter.getTime(), ca.notAfter.getTime())),
      signingAlgorithm: SIGNATURE,
      publicKey,
      signingKey: await parsePrivateKey(authority.key),
      extensions: [
        new BasicConstraintsExtension(false, undefined, true),
        new KeyUsagesExtension(KeyUsageFlags.digitalSignature, true),
        new ExtendedKeyUsageExtension([ExtendedKeyUsage.serverAuth, ExtendedKeyUsage.clientAuth]),
        new SubjectAlternativeNameExtension(names),
        await SubjectKeyIdentifierExtension.create(publicKey),
        await AuthorityKeyIdentifierExtension.create(ca.publicKey),
      ],
    },
    webcrypto,
  )
  return `${certificate.toString('pem')}\n`
}

/**
 * Issues the certificate that a voter presents to operators, for the hosts of its node certificate.
 * The certificate is valid as long as the CA. A shorter lifetime would protect nothing: its private
 * key exists only in the agent's memory, and whoever can read that memory can also get the CA's
 * key.
 */
export async function signVoterCertificate(
  authority: CertificateAndKey,
  nodeCertificate: string,
  publicKeyPem: string,
): Promise<string> {
  const ca = new X509Certificate(authority.certificate)
  const node = new X509Certificate(nodeCertificate)
  const names = node.getExtension(SubjectAlternativeNameExtension)?.names.toJSON() ?? []
  const hosts = names.filter(({ type }) => type === 'dns' || type === 'ip')

  const certificate = await X509CertificateGenerator.create(
    {
      serialNumber: serialNumber(),
      subject: node.subjectName,
      issuer: ca.subjectName,
      notBefore: ca.notBefore,
      notAfter: ca.notAfter,
      signingAlgorithm: SIGNATURE,
      publicKey: new PublicKey(publicKeyPem),
      signingKey: await parsePrivateKey(authority.key),
      extensions: [
        new ExtendedKeyUsageExtension([ExtendedKeyUsage.serverAuth]),
        // The command line recognizes a voter by the name `VOTER_URI`.
        new SubjectAlternativeNameExtension([{ type: 'url', value: VOTER_URI }, ...hosts]),
        await AuthorityKeyIdentifierExtension.create(ca.publicKey),
      ],
    },
    webcrypto,
  )
  return `${certificate.toString('pem')}\n`
}

cryptoProvider.set(webcrypto)

type KeyPair = Awaited<ReturnType<typeof createKeyPair>>

async function createKeyPair() {
  return webcrypto.subtle.generateKey(KEY, true, ['sign', 'verify'])
}

async function parsePrivateKey(pem: string): Promise<KeyPair['privateKey']> {
  const [der] = PemConverter.decode(pem)
  if (der === undefined) throw new Error('the key of the CA is not a private key in PEM format')
  return webcrypto.subtle.importKey('pkcs8', der, KEY, false, ['sign'])
}

async function toPem(
  certificate: X509Certificate,
  key: KeyPair['privateKey'],
): Promise<CertificateAndKey> {
  const der = await webcrypto.subtle.exportKey('pkcs8', key)
  return {
    certificate: `${certificate.toString('pem')}\n`,
    key: `${PemConverter.encode(der, 'PRIVATE KEY')}\n`,
  }
}

function validity(from: Date, days: number): { notBefore: Date; notAfter: Date } {
  return {
    notBefore: new Date(from.getTime() - CLOCK_SLACK_MS),
    notAfter: new Date(from.getTime() + days * DAY_MS),
  }
}

/** Returns 16 random bytes in hexadecimal that form a positive number (RFC 5280, 4.1.2.2). */
function serialNumber(): string {
  const bytes = webcrypto.getRandomValues(new Uint8Array(16))
  bytes[0] = ((bytes[0] ?? 0) & 0x7f) | 0x40
  return Buffer.from(bytes).toString('hex')
}

/** Returns an X.509 name with only a common name, cut to the limit of 64 characters. */
function distinguishedName(name: string): { CN: string[] }[] {
  return [{ CN: [name.slice(0, 64)] }]
}
