/** TLS 1.3 for links and tunnels. Each end proves that it has a key, and the caller compares that key with the `Directory`. */

import { createPublicKey, type KeyObject, sign } from 'node:crypto'
import { connect as connectTcp } from 'node:net'
import type { Duplex } from 'node:stream'
import { connect, createSecureContext, type SecureContext, TLSSocket } from 'node:tls'
import { publicKeyText } from '../../../lib/os/key-pairs.ts'
import { parseHostPort } from '../../../lib/os/sockets.ts'
import { NODE_ID } from '../../../lib/pure/node-id.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { JOIN_PROTOCOL } from '../../../platform/gather/tree.ts'
import { describeError, NOT_AN_AGENT } from '../../../store/peers/connector.ts'
import { Gate } from './gate.ts'
import { LinkFailed, type LinksOptions, type TreeHost } from './link-api.ts'

/** The name and version of the protocol, in TLS's ALPN extension. On the wire. */
const PROTOCOL = 'raft-nginx-edge/1'
/** Unlike AES-GCM it needs no new key after some millions of records (RFC 8446, 5.5), so a link may last for months. */
const CIPHER = 'TLS_CHACHA20_POLY1305_SHA256'
/** From the gate to the end of the handshake. */
const ACCEPT_MS = 5_000
/** Includes the wait at the gate of the other end. */
const DIAL_MS = 10_000

/** A connection after its handshake. The other end has `key`; the name is only its claim. */
export interface Secured {
  readonly socket: TLSSocket
  readonly name: string
  readonly key: string
}

export class Handshakes {
  readonly #options: LinksOptions
  readonly #gate: Gate
  readonly #underWay = new Set<Duplex>()
  #context: SecureContext | null = null

  constructor(options: LinksOptions) {
    this.#options = options
    this.#gate = new Gate(options.clock)
  }

  /** Begins a handshake on a connection that this end has opened, or is opening. @throws LinkFailed */
  async dial(raw: Duplex): Promise<Secured> {
    const socket = await this.#secure(raw, DIAL_MS, (secureContext, onSecure) => {
      const options = { secureContext, ALPNProtocols: [PROTOCOL], rejectUnauthorized: false }
      return connect({ ...options, socket: raw }, onSecure)
    })
    const secured = securedOf(socket)
    if (secured === null) throw new LinkFailed({ code: 'lost', message: NOT_AN_AGENT })
    return secured
  }

  /** Connects to the feed port of a host, which must have its key. @throws LinkFailed */
  async dialHost({ name, key, address }: TreeHost): Promise<TLSSocket> {
    const to = parseHostPort(address ?? '')
    if (to === null || to.host === '' || to.port === 0) {
      throw new LinkFailed({
        code: 'lost',
        message: `${name} has no address for edges (tree.address), so edges cannot connect to it`,
      })
    }
    const secured = await this.dial(connectTcp({ ...to, noDelay: true }))
    if (secured.key === key) return secured.socket
    secured.socket.destroy()
    const message = `the host at ${address} does not have the key of ${name}`
    throw new LinkFailed({ code: 'lost', message })
  }

  /**
   * Answers a handshake when the gate allows it. A failed one is not logged: port scans and health checks cause most.
   * @param source the address or the neighbour from which the connection comes
   * @param onApplicant null: `JOIN_PROTOCOL` is not offered
   */
  accept(
    source: string,
    raw: Duplex,
    onSecured: (secured: Secured) => void,
    onApplicant: ((socket: TLSSocket) => void) | null = null,
  ): void {
    const ALPNProtocols = onApplicant === null ? [PROTOCOL] : [PROTOCOL, JOIN_PROTOCOL]
    const answer = (secureContext: SecureContext, onSecure: () => void): TLSSocket => {
      const options = { secureContext, ALPNProtocols, rejectUnauthorized: false }
      const socket = new TLSSocket(raw, { ...options, isServer: true, requestCert: true })
      return socket.once('secure', onSecure)
    }
    const onSecure = (socket: TLSSocket): void => {
      const secured = socket.alpnProtocol === JOIN_PROTOCOL ? null : securedOf(socket)
      if (secured !== null) onSecured(secured)
      else if (!socket.destroyed) onApplicant?.(socket)
    }
    raw.on('error', () => {})
    this.#gate.enter(source, raw, () => {
      this.#secure(raw, ACCEPT_MS, answer).then(onSecure, () => {})
    })
  }

  /** Ends the handshakes that wait or are under way. */
  abort(): void {
    this.#gate.close()
    for (const raw of this.#underWay) raw.destroy()
  }

  /** @throws Error if the key cannot be read */
  async context(): Promise<SecureContext> {
    if (this.#context !== null) return this.#context
    const { cluster, name, key: given } = this.#options
    const key = typeof given === 'function' ? await given() : given
    this.#context ??= createSecureContext({
      minVersion: 'TLSv1.3',
      ciphers: CIPHER,
      ca: [],
      cert: selfSignedCertificate(cluster, name, key),
      key: key.export({ type: 'pkcs8', format: 'pem' }),
    })
    return this.#context
  }

  async #secure(
    raw: Duplex,
    timeoutMs: number,
    begin: (context: SecureContext, onSecure: () => void) => TLSSocket,
  ): Promise<TLSSocket> {
    let cancelTimeout = (): void => {}
    this.#underWay.add(raw)
    try {
      return await new Promise<TLSSocket>((resolve, reject) => {
        const onClose = () => reject(new Error('the connection was closed during the handshake'))
        const onLate = () => reject(new Error(`no handshake within ${timeoutMs / 1000} s`))
        cancelTimeout = this.#options.clock.after(timeoutMs, onLate)
        raw.on('error', reject).once('close', onClose)
        const start = (context: SecureContext): void => {
          if (raw.destroyed) throw new Error('the connection was closed')
          const begun: TLSSocket = begin(context, () => resolve(begun))
          begun.on('error', reject).once('close', () => raw.destroy())
        }
        this.context().then(start).catch(reject)
      })
    } catch (error) {
      raw.destroy()
      throw new LinkFailed({ code: 'lost', message: describeError(error) })
    } finally {
      cancelTimeout()
      this.#underWay.delete(raw)
    }
  }
}

/** Closes the socket and returns null, unless the other end has proven a key in this handshake. */
function securedOf(socket: TLSSocket): Secured | null {
  const certificate = socket.getPeerX509Certificate()
  const name = /^CN=(.*)$/m.exec(certificate?.subject ?? '')?.[1] ?? ''
  const key = parsedOrNull(() => certificate && publicKeyText(certificate.publicKey)) ?? ''
  const isValid = socket.alpnProtocol === PROTOCOL && !socket.isSessionReused()
  if (isValid && key !== '' && NODE_ID.test(name)) return { socket, name, key }
  socket.destroy()
  return null
}

// TLS needs a certificate, but in the tree only the key in it counts. This makes the smallest one (RFC 5280, RFC 8410) by
// hand: the library for certificates would add megabytes to each edge.

const TAG = {
  integer: 0x02,
  bits: 0x03,
  oid: 0x06,
  utf8: 0x0c,
  utcTime: 0x17,
  generalizedTime: 0x18,
  sequence: 0x30,
  set: 0x31,
} as const

/** One value of DER, shorter than 64 KiB. */
function der(tag: number, ...parts: readonly Uint8Array[]): Buffer {
  const { length } = Buffer.concat(parts)
  const long = length < 0x100 ? [0x81, length] : [0x82, length >> 8, length & 0xff]
  return Buffer.concat([Buffer.from([tag, ...(length < 0x80 ? [length] : long)]), ...parts])
}

const oid = (hex: string): Buffer => der(TAG.oid, Buffer.from(hex, 'hex'))

function attribute(type: string, text: string): Buffer {
  return der(TAG.set, der(TAG.sequence, oid(type), der(TAG.utf8, Buffer.from(text))))
}

const ORGANIZATION = '55040a'
const COMMON_NAME = '550403'
const ED25519 = '2b6570'

/** In PEM, with the subject `O=cluster, CN=name`. It never expires. @param key private, Ed25519 */
function selfSignedCertificate(cluster: string, name: string, key: KeyObject): string {
  const algorithm = der(TAG.sequence, oid(ED25519))
  const subject = der(TAG.sequence, attribute(ORGANIZATION, cluster), attribute(COMMON_NAME, name))
  const validity = der(
    TAG.sequence,
    der(TAG.utcTime, Buffer.from('700101000000Z')),
    der(TAG.generalizedTime, Buffer.from('99991231235959Z')),
  )
  const serial = der(TAG.integer, Buffer.of(1))
  const publicKey = createPublicKey(key).export({ type: 'spki', format: 'der' })
  const signed = der(TAG.sequence, serial, algorithm, subject, validity, subject, publicKey)
  const signature = der(TAG.bits, Buffer.of(0), sign(null, signed, key))
  const base64 = der(TAG.sequence, signed, algorithm, signature).toString('base64')
  const lines = base64.match(/.{1,64}/g) ?? []
  return ['-----BEGIN CERTIFICATE-----', ...lines, '-----END CERTIFICATE-----', ''].join('\n')
}
