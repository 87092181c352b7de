/**
 * Opens TLS connections for commands.
 *
 * What must never happen: a byte of a request is written before the server is verified. `onVerified` is the only way by which
 * a request gets its connection.
 */
import { X509Certificate } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { isIP, type Socket } from 'node:net'
import { connect, type DetailedPeerCertificate, type TLSSocket } from 'node:tls'
import { decodeAsciiText } from '../lib/os/files.ts'
import { VOTER_URI } from '../lib/os/operator-name.ts'
import type { HostPort } from '../lib/os/sockets.ts'
import { trustedRoots } from '../lib/os/trusted-roots.ts'
import { messageOf } from '../lib/pure/error-message.ts'
import { usageError } from './command-error.ts'

export interface TlsSettings {
  /** The server must be a voter of one of these CAs. Empty: it needs a public certificate for its name, as in a browser. */
  readonly clusterCa: readonly string[]
  /** name of the context that has these settings; null: flags or variables gave them */
  readonly context: string | null
  /** for connecting and the handshake; null: as long as the request may take */
  readonly connectMs: number | null
}

export const PUBLIC_TLS: TlsSettings = { clusterCa: [], context: null, connectMs: null }

const CHAIN_MAX = 8
const FINGERPRINT = /^(?:sha-?256(?: fingerprint)?[:=] *)?((?:[0-9a-f]{2}:?){31}[0-9a-f]{2})$/i
const CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g

export function pinOf({ fingerprint256 }: X509Certificate): string {
  return `sha256:${fingerprint256.replaceAll(':', '').toLowerCase()}`
}

/** Parses fingerprints separated by commas, also as openssl prints them. Null for other text. */
export function parseFingerprints(text: string): string[] | null {
  const found = text.split(',').map(part => FINGERPRINT.exec(part.trim())?.[1])
  if (!found.every(hex => hex !== undefined)) return null
  return found.map(hex => `sha256:${hex.replaceAll(':', '').toLowerCase()}`)
}

/** @param text fingerprints, or the name of a file with certificates @throws CommandError */
export function parseClusterCa(text: string, source: string): string[] {
  const fingerprints = parseFingerprints(text)
  if (fingerprints !== null) return fingerprints
  try {
    if (/^\s*(?:sha-?256[:= ]|$)/i.test(text))
      throw new Error(
        text.trim() === '' ? 'it is empty' : 'a fingerprint has 64 hexadecimal digits',
      )
    const pems =
      decodeAsciiText(readFileSync(text)).replace(/\r\n?/g, '\n').match(CERTIFICATE) ?? []
    const authorities = pems.map(pem => new X509Certificate(pem)).filter(({ ca }) => ca)
    if (authorities.length === 0)
      throw new Error(`${text} contains no CA certificate in PEM format`)
    return authorities.map(pinOf)
  } catch (error) {
    throw usageError(
      `${source} must be the fingerprint that "raft-nginx context invite" prints, or the file ca.pem: ${messageOf(error)}`,
    )
  }
}

/** The socket's event `error` says why the server was not accepted. */
export function connectVerified(
  { host, port }: HostPort,
  settings: TlsSettings,
  onVerified: (socket: Socket) => void,
): Socket {
  const { clusterCa, context, connectMs } = settings
  const isPinned = clusterCa.length > 0
  const socket = connect({
    host,
    port,
    ...(isIP(host) === 0 && { servername: host }),
    // `voterProblem` replaces OpenSSL's check. For a context, NODE_TLS_REJECT_UNAUTHORIZED=0 does not turn that off.
    ...((isPinned || context !== null) && { rejectUnauthorized: !isPinned }),
    ...(isPinned ? { minVersion: 'TLSv1.3' } : { secureContext: trustedRoots() }),
  })
  const giveUp = (): void => void socket.destroy(new Error('no connection in time'))
  const timer = connectMs === null ? undefined : setTimeout(giveUp, connectMs)
  socket.once('close', () => clearTimeout(timer))
  socket.once('secureConnect', () => {
    clearTimeout(timer)
    const problem = isPinned ? voterProblem(chainOf(socket), settings) : null
    if (problem === null) onVerified(socket)
    else socket.destroy(new Error(problem))
  })
  return socket
}

/** As the server has sent it, its own certificate first. The handshake has proved only that it has the key of that one. */
function chainOf(socket: TLSSocket): X509Certificate[] {
  const chain: X509Certificate[] = []
  let next: Partial<DetailedPeerCertificate> | undefined = socket.getPeerCertificate(true)
  for (; next?.raw !== undefined && chain.length < CHAIN_MAX; next = next.issuerCertificate)
    chain.push(new X509Certificate(next.raw))
  return chain
}

/** The server's address does not matter: a tunnel or NAT may have changed it. Null: it is a voter of the cluster. */
function voterProblem(
  [own, ...others]: readonly X509Certificate[],
  { clusterCa, context }: TlsSettings,
): string | null {
  const ca = others.find(each => clusterCa.includes(pinOf(each)))
  if (own === undefined || ca === undefined || !own.verify(ca.publicKey)) {
    const remedy =
      context === null
        ? 'pass that fingerprint as --cluster-ca or RAFT_NGINX_CLUSTER_CA'
        : `then run here: raft-nginx context set ${context} --cluster-ca FINGERPRINT`
    return `its certificate is not from the cluster's CA, so nothing was sent. If the CA was replaced, "sudo raft-nginx context invite" on a member prints the new fingerprint; ${remedy}`
  }
  // Splitting is safe: Node escapes a comma inside a name.
  if (!own.subjectAltName?.split(', ').includes(`URI:${VOTER_URI}`))
    return 'its certificate shows that it is not a voter, so nothing was sent. Tokens are sent only to voters: use a voter as the endpoint (usually port 8185)'
  return Date.parse(ca.validTo) < Date.now() ? `the cluster's CA expired on ${ca.validTo}` : null
}
