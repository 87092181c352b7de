/**
 * Encodes the request of a health check for FastCGI and uwsgi, and finds the head of the response.
 * The request has no body. checks/exchange.ts sends it.
 */
import { SCRIPT_UNKNOWN } from '../model/pools/details.ts'
import {
  CheckFailure,
  type Exchange,
  exchange,
  headIn,
  type Protocol,
  type ResponseHead,
} from './checks/exchange.ts'

type CgiProtocol = 'fastcgi' | 'uwsgi'

interface Codec extends Protocol {
  encode(params: readonly (readonly [name: Buffer, value: Buffer])[]): Buffer
}

/** The maximum size of a uwsgi packet's body, whose length field has 16 bits. */
const PACKET_BYTES_MAX = 0xffff
/** The protocol version, four record types, and the size of a record's header. */
const FASTCGI = { version: 1, begin: 1, params: 4, stdin: 5, stdout: 6, headBytes: 8 } as const
/** The body of FCGI_BEGIN_REQUEST: the role FCGI_RESPONDER, without keep-alive. */
const AS_RESPONDER = Buffer.from([0, 1, 0, 0, 0, 0, 0, 0])
/** php-fpm's own response for a script that is missing, or that it may not read. Its logging may be off. */
const FPM_NO_SCRIPT = /\r\n\r\n(?:File not found|No input file specified)\.\n/
const EMPTY = Buffer.alloc(0)

const CODECS: Readonly<Record<CgiProtocol, Codec>> = {
  fastcgi: {
    closedText: 'connection closed without a response in FastCGI',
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
    headOf: received => headIn(decodeFastcgiStdout(Buffer.from(received, 'latin1'))),
    causeOf: received => (FPM_NO_SCRIPT.test(received) ? SCRIPT_UNKNOWN : undefined),
  },
  uwsgi: {
    closedText: 'connection closed without a response in uwsgi',
    encode(params) {
      const body = Buffer.concat(params.flat().flatMap(text => [uwsgiLength(text), text]))

      // The header of a uwsgi packet is modifier1, the length of the body, and modifier2.
      return Buffer.concat([Buffer.of(0), uwsgiLength(body), Buffer.of(0), body])
    },
    headOf: headIn,
  },
}

/** @throws CheckFailure, NoResponse */
export function sendCgi(
  { server, deadline }: Exchange,
  protocol: CgiProtocol,
  params: Readonly<Record<string, string>>,
): Promise<ResponseHead> {
  const codec = CODECS[protocol]
  const pairs = Object.entries(params).map(
    ([key, value]) => [Buffer.from(key), Buffer.from(value)] as const,
  )
  return exchange({ server, deadline }, codec, codec.encode(pairs))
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

/** Joins the contents of the FCGI_STDOUT records. @throws CheckFailure */
function decodeFastcgiStdout(received: Buffer): string {
  let text = ''
  for (let offset = 0; offset + FASTCGI.headBytes <= received.length;) {
    if (received[offset] !== FASTCGI.version) throw new CheckFailure('the response is not FastCGI')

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
  if (length > PACKET_BYTES_MAX) throw new CheckFailure('the request is too large for uwsgi')
  const bytes = Buffer.alloc(2)
  bytes.writeUInt16LE(length)
  return bytes
}
