import { createPrivateKey, hkdfSync, X509Certificate } from 'node:crypto'
import { closeSync, fstatSync, openSync, readFileSync } from 'node:fs'
import { decodeAsciiText } from '../../lib/os/files.ts'
import { NODE_ID } from '../../lib/pure/node-id.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import type { MemberRole } from '../../raft/configuration.ts'
import { asNodeId, type NodeId } from '../../raft/types.ts'

const SCHEME = 'raft-nginx://'

/**
 * The URI that names a node of a cluster in its certificate, as a subject alternative name:
 * `raft-nginx://prod/node0` for node0 of the cluster "prod".
 */
export function nodeUri(cluster: string, node: NodeId): string {
  return `${clusterUri(cluster)}${node}`
}

/** The URI that names a cluster in the certificate of its CA: `raft-nginx://prod/`. */
export function clusterUri(cluster: string): string {
  // Valid in a URI, but Node puts a name in quotes if it contains certain characters, such as an apostrophe.
  const escaped = encodeURIComponent(cluster).replaceAll(
    /[!'()*]/g,
    character => `%${character.charCodeAt(0).toString(16).toUpperCase()}`,
  )
  return `${SCHEME}${escaped}/`
}

/**
 * The node of `cluster` that a certificate is for; null if it names none, or more than one node of any cluster.
 * @param alternativeNames as Node returns them: `URI:…, DNS:…`
 */
export function nodeInCertificate(
  cluster: string,
  alternativeNames: string | undefined,
): NodeId | null {
  // Splitting is safe: Node writes a comma inside a name as \u002c.
  const names = (alternativeNames ?? '')
    .split(', ')
    .filter(name => name.startsWith(`URI:${SCHEME}`))
  const prefix = `URI:${clusterUri(cluster)}`
  const [name] = names
  if (name === undefined || names.length > 1 || !name.startsWith(prefix)) return null
  const id = name.slice(prefix.length)
  return NODE_ID.test(id) ? asNodeId(id) : null
}

/** What a host may be. The words are stored in certificates. */
export type HostRole = 'voter' | 'replica'

/** Issued certificates have the role under this scheme, which is another than that of the node's name. */
const ROLE_SCHEME = 'raft-nginx-role:'

/** The subject alternative name for a role: `raft-nginx-role:replica`. */
export function roleUri(role: HostRole): string {
  return ROLE_SCHEME + role
}

/** Null if the certificate names no role. `unknown`: several, or one of a newer release, which may have fewer rights. */
export function roleInCertificate(
  alternativeNames: string | undefined,
): HostRole | 'unknown' | null {
  const prefix = `URI:${ROLE_SCHEME}`
  const names = (alternativeNames ?? '').split(', ').filter(name => name.startsWith(prefix))
  if (names.length === 0) return null
  const role = names.join().slice(prefix.length)
  return role === 'voter' || role === 'replica' ? role : 'unknown'
}

/** A learner is going to vote, and a member that is leaving still does. */
export function hostRoleOf({ role }: { readonly role: MemberRole }): HostRole {
  return role === 'edge' ? 'replica' : 'voter'
}

/** The cluster named in the certificate of a CA that `raft-nginx tls` made; null if there is none. */
export function clusterInCertificate(alternativeNames: string | undefined): string | null {
  const name = /^URI:raft-nginx:\/\/([^/,"]+)\/$/.exec(alternativeNames ?? '')?.[1]
  return name === undefined ? null : decodeURIComponent(name)
}

/** How this node proves its identity to other nodes, and how it verifies theirs. */
export type Credentials =
  | {
      readonly kind: 'certificates'
      /** PEM; one or more certificates */
      readonly ca: string
      /** PEM; the certificate of this node, then its intermediate certificates */
      readonly cert: string
      /** PEM */
      readonly key: string
      /** parsed from `ca` */
      readonly authorities: readonly X509Certificate[]
      /** when the first of `authorities` and of this node's own certificate expires */
      readonly expires: Date
    }
  | {
      readonly kind: 'secret'
      /** the TLS pre-shared key, 32 bytes, derived from the secret in the file */
      readonly key: Buffer
    }

/** Where the credentials are stored; absolute paths. */
export type CredentialFiles =
  | {
      readonly kind: 'certificates'
      readonly ca: string
      readonly cert: string
      readonly key: string
    }
  | { readonly kind: 'secret'; readonly file: string }

/** The node that credentials have to be for. */
export interface CredentialOwner {
  readonly clusterId: string
  readonly nodeId: NodeId
}

/** A shorter secret could be guessed. */
const SECRET_CHARACTERS_MIN = 32
const READABLE_BY_OTHERS = 0o004
const CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g

/** @throws Error for the operator, which names the file that is wrong and what to do about it */
export function readCredentials(files: CredentialFiles, owner: CredentialOwner): Credentials {
  if (files.kind === 'secret') return readSecret(files.file, owner)
  const authorities = certificatesIn(files.ca, decodeAsciiText(read(files.ca)))
  const key = decodeAsciiText(readPrivate(files.key))
  const cert = nextCertificateFor(key, files.cert) ?? decodeAsciiText(read(files.cert))
  const [own] = certificatesIn(files.cert, cert)
  if (own === undefined) throw new Error(`${files.cert} contains no certificate in PEM format`)
  checkKey(files, own, key)
  checkOwner(files.cert, own, owner)
  const ends = [own, ...authorities].map(({ validTo }) => new Date(validTo).getTime())
  const ca = authorities.map(authority => authority.toString()).join('')
  return { kind: 'certificates', ca, cert, key, authorities, expires: new Date(Math.min(...ends)) }
}

/** Where a file of `peer_tls` waits until it replaces the present one. */
export function nextFile(file: string): string {
  return `${file}.next`
}

/** Two files cannot be renamed at once. A new key comes first; until its certificate follows, that is in the next file. */
function nextCertificateFor(key: string, file: string): string | null {
  return parsedOrNull(() => {
    const text = decodeAsciiText(read(nextFile(file)))
    return new X509Certificate(text).checkPrivateKey(createPrivateKey(key)) ? text : null
  })
}

function readSecret(file: string, { clusterId }: CredentialOwner): Credentials {
  const secret = readPrivate(file).toString().trim()
  if (secret.length < SECRET_CHARACTERS_MIN) {
    throw new Error(
      `the secret in ${file} has ${secret.length} characters and needs at least ${SECRET_CHARACTERS_MIN}: generate one with \`openssl rand -base64 33\``,
    )
  }
  // The key depends on the cluster: two clusters that use one secret by mistake still refuse each other.
  const derived = hkdfSync('sha256', secret, clusterId, 'raft-nginx peers 1', 32)
  return { kind: 'secret', key: Buffer.from(derived) }
}

function checkKey(
  { cert, key: file }: { cert: string; key: string },
  own: X509Certificate,
  key: string,
): void {
  let matches: boolean
  try {
    matches = own.checkPrivateKey(createPrivateKey(key))
  } catch (cause) {
    throw new Error(`${file} contains no private key in PEM format, or one with a passphrase`, {
      cause,
    })
  }
  if (!matches) throw new Error(`${file} is not the private key of the certificate in ${cert}`)
}

function checkOwner(
  file: string,
  own: X509Certificate,
  { clusterId, nodeId }: CredentialOwner,
): void {
  const named = nodeInCertificate(clusterId, own.subjectAltName)
  if (named === nodeId) return
  const found =
    named === null ? (own.subjectAltName ?? 'no alternative names') : `${named} of this cluster`
  throw new Error(
    `${file} is not for this node: it needs the alternative name URI:${nodeUri(clusterId, nodeId)}, and has ${found.slice(0, 300)}`,
  )
}

function certificatesIn(file: string, text: string): readonly X509Certificate[] {
  const pems = text.match(CERTIFICATE) ?? []
  if (pems.length === 0) throw new Error(`${file} contains no certificate in PEM format`)
  try {
    return pems.map(pem => new X509Certificate(pem))
  } catch (cause) {
    throw new Error(`${file} contains a damaged certificate`, { cause })
  }
}

/** @throws Error if all users of this host can read the file */
function readPrivate(file: string): Buffer {
  const descriptor = open(file)
  try {
    const { mode } = fstatSync(descriptor)
    if ((mode & READABLE_BY_OTHERS) !== 0) {
      throw new Error(`${file} can be read by all users of this host: run chmod 600 (or 640) on it`)
    }
    return readFileSync(descriptor)
  } finally {
    closeSync(descriptor)
  }
}

function read(file: string): Buffer {
  const descriptor = open(file)
  try {
    return readFileSync(descriptor)
  } finally {
    closeSync(descriptor)
  }
}

function open(file: string): number {
  try {
    return openSync(file, 'r')
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    throw new Error(code === 'ENOENT' ? `there is no file ${file}` : `${file}: ${message}`)
  }
}

/** The CA that has signed a certificate, whether that has expired or not. */
export function issuerOf(
  certificate: X509Certificate,
  authorities: readonly X509Certificate[],
): X509Certificate | undefined {
  return authorities.find(ca => certificate.checkIssued(ca) && certificate.verify(ca.publicKey))
}
