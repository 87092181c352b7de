/**
 * A minimal FastCGI and uwsgi client, with which probe.ts checks the health of PHP and uWSGI
 * backends. It sends one request without a body, and parses only the head of the response: the
 * status line and the headers.
 */
import { connect } from 'node:net'
import type { HostPort } from '../../../shared/os/sockets.ts'

export interface CgiRequest {
  readonly server: HostPort | { readonly path: string }
  readonly protocol: 'fastcgi' | 'uwsgi'
  readonly params: Readonly<Record<string, string>>
  readonly headBytesMax: number
  /** Aborts the request, including a response body that never ends. */
  readonly signal: AbortSignal
}

export interface CgiResponse {
  readonly status: number
  readonly location: string | undefined
  readonly cookies: readonly string[]
}

/**
 * The backend's response was invalid, or the request could not be encoded. The message is for the
 * operator.
 */
export class CgiFailure extends Error {}

interface Codec {
  readonly name: string
  encode(params: readonly (readonly [name: Buffer, value: Buffer])[]): Buffer
  /** Decodes the response received so far. Returns null if the bytes belong to another protocol. */
  decode(received: Buffer): string | null
}

/** The maximum size of a uwsgi packet's body, whose length field has 16 bits. */
const PACKET_BYTES_MAX = 0xffff
/** The protocol version, four record types, and the size of a record's header. */
const FASTCGI = { version: 1, begin: 1, params: 4, stdin: 5, stdout: 6, headBytes: 8 } as const
/** The body of FCGI_BEGIN_REQUEST: the role FCGI_RESPONDER, without keep-alive. */
const AS_RESPONDER = Buffer.from([0, 1, 0, 0, 0, 0, 0, 0])
const EMPTY = Buffer.alloc(0)

const CODECS: Readonly<Record<CgiRequest['protocol'], Codec>> = {
  fastcgi: {
    name: 'FastCGI',
    // Each parameter gets a record of its own, because php-fpm cannot read a parameter that is
    // split between two records.
    encode: params =>
      Buffer.concat([
        fastcgiRecord(FASTCGI.begin, AS_RESPONDER),
        ...params.map(pair =>
          fastcgiRecord(FASTCGI.params, Buffer.concat([...pair.map(fastcgiLength), ...pair])),
        ),
        fastcgiRecord(FASTCGI.params, EMPTY),
        fastcgiRecord(FASTCGI.stdin, EMPTY),
      ]),
    decode: decodeFastcgiStdout,
  },
  uwsgi: {
    name: 'uwsgi',
    encode(params) {
      const body = Buffer.concat(params.flat().flatMap(text => [uwsgiLength(text), text]))

      // The header of a uwsgi packet is modifier1, the length of the body, and modifier2.
      return Buffer.concat([Buffer.of(0), uwsgiLength(body), Buffer.of(0), body])
    },
    decode: received => received.toString('latin1'),
  },
}

/**
 * Sends the request, and resolves as soon as the head of the response has arrived.
 * @throws CgiFailure, or the error of the socket
 */
export function sendCgi(request: CgiRequest): Promise<CgiResponse> {
  const { server, protocol, params, headBytesMax, signal } = request
  const { name, encode, decode } = CODECS[protocol]
  return new Promise((resolve, reject) => {
    const pairs = Object.entries(params).map(
      ([key, value]) => [Buffer.from(key), Buffer.from(value)] as const,
    )
    const packet = encode(pairs)

    const socket = connect({ ...server, signal })
    const fail = (message: string): void => void socket.destroy(new CgiFailure(message))

    let received = EMPTY
    const read = (chunk: Buffer): void => {
      received = Buffer.concat([received, chunk])
      const text = decode(received)
      const head = text?.match(/^(.*?)\r?\n\r?\n/s)?.[1]
      if (text === null) fail(`the response is not ${name}`)
      else if (head !== undefined) {
        socket.off('data', read)
        resolve(parseResponseHead(head))
      } else if (received.length > headBytesMax) fail('the headers of the response are too long')
    }

    socket.on('data', read).on('error', reject)
    socket.on('end', () => fail(`connection closed without a response in ${name}`))
    socket.write(packet)
  })
}

/**
 * Parses the head as nginx does: the status comes from a status line, or else from the CGI header
 * `Status`.
 */
function parseResponseHead(head: string): CgiResponse {
  const cookies = head.match(/(?<=^set-cookie:).*/gim)?.map(line => line.trim()) ?? []
  const location = /^location:[ \t]*(.*)/im.exec(head)?.[1]
  const status = (/^HTTP\/\S+ (\d{3})/.exec(head) ?? /^status:[ \t]*(\d{3})/im.exec(head))?.[1]
  return { status: Number(status ?? (location === undefined ? 200 : 302)), location, cookies }
}

/** Returns a FastCGI record with the request id 1 and no padding. */
function fastcgiRecord(type: number, content: Buffer): Buffer {
  const head = Buffer.from([FASTCGI.version, type, 0, 1, 0, 0, 0, 0])
  head.writeUInt16BE(content.length, 4)
  return Buffer.concat([head, content])
}

/** Encodes a length in one byte if it is below 128, and else in four bytes with the top bit set. */
function fastcgiLength({ length }: Buffer): Buffer {
  if (length < 0x80) return Buffer.of(length)
  const bytes = Buffer.alloc(4)
  bytes.writeUInt32BE(0x8000_0000 + length)
  return bytes
}

/** Joins the contents of the FCGI_STDOUT records. Returns null if the bytes are not FastCGI. */
function decodeFastcgiStdout(received: Buffer): string | null {
  let text = ''
  for (let offset = 0; offset + FASTCGI.headBytes <= received.length; ) {
    if (received[offset] !== FASTCGI.version) return null

    // The header has the type in byte 1, the content's length in bytes 4 and 5, and the padding's
    // length in byte 6.
    const start = offset + FASTCGI.headBytes
    const end = start + received.readUInt16BE(offset + 4)
    if (received[offset + 1] === FASTCGI.stdout) text += received.toString('latin1', start, end)
    offset = end + received.readUInt8(offset + 6)
  }
  return text
}

function uwsgiLength({ length }: Buffer): Buffer {
  if (length > PACKET_BYTES_MAX) throw new CgiFailure('the request is too large for uwsgi')
  const bytes = Buffer.alloc(2)
  bytes.writeUInt16LE(length)
  return bytes
}
