/** A site with `tcp` or `udp` passes connections or datagrams to its backends, in nginx's `stream` block. It serves no HTTP. */
import { type Fields, type OptionGroup, option } from './option.ts'
import { integer, PORT, SWITCH, scalar } from './value-types.ts'

/** The options that such a site may have, by their path. An object stands for all its fields. All others are only for HTTP. */
const STREAM_FIELDS: readonly string[] = [
  ...['tcp', 'udp', 'udpResponses', 'proxyProtocol', 'aliases', 'tls', 'acme'],
  ...['to', 'pool', 'check', 'checkPort', 'backup', 'balance'],
  ...['access.allow', 'access.deny', 'timeout', 'connectTimeout'],
  ...['connectionShare', 'connectionsPerClient'],
  ...['off', 'expires', 'reason', 'group', 'defaults'],
]

const BAD_RESPONSES = 'must be a number from 0 to 100, or any'
const RESPONSE_COUNT = integer(({ z }) => z.int().min(0, BAD_RESPONSES).max(100, BAD_RESPONSES))
const RESPONSES = scalar(
  schemas =>
    schemas.z.union([RESPONSE_COUNT.schema(schemas), schemas.z.literal('any')], BAD_RESPONSES),
  text => RESPONSE_COUNT.read(text.toLowerCase()),
)

interface StreamPorts {
  readonly tcp?: unknown
  readonly udp?: unknown
}

export function isStream({ tcp, udp }: StreamPorts | Fields): boolean {
  return (tcp ?? udp) !== undefined
}

/** @param path of an option, with dots */
export function fitsStreams(path: string): boolean {
  return STREAM_FIELDS.some(own => `${path}.`.startsWith(`${own}.`) || own.startsWith(`${path}.`))
}

export const STREAMS = {
  title: 'TCP and UDP',
  heading: 'TCP and UDP in place of HTTP, for the whole site',
  options: {
    tcp: option({
      scope: 'site',
      type: PORT,
      flag: '--tcp <port>',
      help: 'pass TCP connections on this port to the backends; without TLS, unless --tls is given',
      description:
        'Pass TCP connections on this port to the backends, and serve no HTTP. tls is then off by default.',
      admin: port => `the TCP port ${port}`,
      form: { label: 'TCP port', placeholder: '5432', isHalf: true },
      example: 5432,
    }),
    udp: option({
      scope: 'site',
      type: PORT,
      flag: '--udp <port>',
      help: 'pass UDP datagrams on this port to the backends. After each reload of nginx, a backend sees its clients at new source ports',
      admin: port => `the UDP port ${port}`,
      form: {
        label: 'UDP port',
        placeholder: '53',
        hint: 'After each reload of nginx, a backend sees its clients at new source ports.',
        isHalf: true,
      },
      example: 53,
    }),
    udpResponses: option({
      scope: 'site',
      type: RESPONSES,
      flag: '--udp-responses <count>',
      help: 'the responses to each datagram, after which its session ends: 0 for syslog, 1 for NTP. With "any", a session ends when it is idle',
      default: 'any; 1 on port 53',
      fault: (_, { udp }) => udp === undefined && 'needs a UDP port (--udp)',
      form: {
        label: 'Responses to each datagram',
        placeholder: 'any',
        hint: '0 for syslog, 1 for DNS or NTP. With any, a session ends when it is idle.',
        isHalf: true,
        when: ({ udp }) => udp !== undefined,
      },
      exampleWith: { udp: 514 },
      example: 0,
    }),
    proxyProtocol: option({
      scope: 'site',
      type: SWITCH,
      flag: '--proxy-protocol [on|off]',
      help: "with --tcp: send the client's address to the backends, by version 1 of the PROXY protocol",
      description: "With tcp: the backends get the client's address by the PROXY protocol.",
      fault: (isOn, { tcp, udp }) =>
        isOn &&
        (tcp === undefined || udp !== undefined) &&
        'is only for a site with tcp (--tcp) and without udp',
      form: {
        label: 'Send the PROXY protocol to the backends',
        when: ({ tcp }) => tcp !== undefined,
      },
      exampleWith: { tcp: 5432 },
      example: true,
    }),
  },
} satisfies OptionGroup
