/**
 * The schema of the rule that `raft-nginx proxy set` stores. It lists the load balancers and CDNs
 * that all gateways trust, and the headers in which they report the visitor's address, scheme, host
 * and port. Each `parse…` function normalizes one field, or throws an error. The user sees the
 * field's name and then the error's message, as in "header: must be…".
 */
import { z } from 'zod'
import { formatNetwork, parseNetwork } from '../../model/network.ts'
import { COMMON_FIELDS, parsedBy } from '../../model/rules/kind.ts'

/** The id of this kind's only rule. */
export const PROXY_ID = 'trusted'
export const FORWARDED_FOR = 'X-Forwarded-For'
export const PROXY_PROTOCOL = 'proxy_protocol'
/**
 * The number of networks is limited, because nginx compares each request's address with every
 * network in turn.
 */
const NETWORKS_MAX = 1000
/** The shortest prefix of a trusted network. It still allows fc00::/7, IPv6's private range. */
const PREFIX_BITS_MIN = 7

function parseTrustedNetwork(text: string): string {
  const network = parseNetwork(text)
  if (network.bits < PREFIX_BITS_MIN)
    throw new Error('is too wide: every client in it could claim any address')
  return formatNetwork(network)
}

function parseHeader(text: string): string {
  if (/^forwarded$/i.test(text)) throw new Error('nginx cannot read this header; use X-Forwarded-…')
  if (/^[a-z][a-z\d-]{0,39}$/i.test(text)) return text
  throw new Error("must be a header's name of at most 40 letters, digits and dashes")
}

/**
 * Parses the name of the address header. nginx reads all lines of X-Forwarded-For only if the name
 * has exactly this spelling.
 */
function parseAddressHeader(text: string): string {
  if (/^proxy[-_ ]?protocol$/i.test(text)) return PROXY_PROTOCOL
  if (/^cloudfront-viewer-address$/i.test(text))
    throw new Error(`nginx cannot read the IPv6 addresses in this header; use ${FORWARDED_FOR}`)
  return text.toLowerCase() === FORWARDED_FOR.toLowerCase() ? FORWARDED_FOR : parseHeader(text)
}

/** The values of `scheme` that are not a header's name. The field's description explains them. */
const SCHEME_WORDS = ['http', 'https', 'own', 'port']

function parseScheme(text: string): string {
  if (SCHEME_WORDS.includes(text.toLowerCase())) return text.toLowerCase()
  if (text.includes('-')) return parseHeader(text)
  throw new Error(
    `must be a header such as X-Forwarded-Proto, or one of ${SCHEME_WORDS.join(', ')}`,
  )
}

export const proxySchema = z.strictObject({
  ...COMMON_FIELDS,
  from: z
    .array(parsedBy(parseTrustedNetwork))
    .min(1)
    .max(NETWORKS_MAX)
    .describe('addresses and networks of the proxies'),
  header: parsedBy(parseAddressHeader)
    .default(FORWARDED_FOR)
    .describe(`the header with the visitor's address, or ${PROXY_PROTOCOL}`),
  scheme: parsedBy(parseScheme)
    .optional()
    .describe(
      `the source of the visitor's scheme: a header's name; http or https for all requests; own for the scheme of the proxy's connection to nginx; or port, which means https if the PROXY protocol reports port 443. Default: X-Forwarded-Proto, or port with ${PROXY_PROTOCOL}`,
    ),
  hostHeader: parsedBy(parseHeader)
    .optional()
    .describe("the header with the visitor's host, for proxies that change Host"),
  portHeader: parsedBy(parseHeader)
    .optional()
    .describe("the header with the visitor's port, for proxies that change the port in Host"),
})

export type ProxyRule = z.output<typeof proxySchema>

/** Returns where the visitor's scheme comes from: the field `scheme`, or its default. */
export function schemeSourceOf({ header, scheme }: ProxyRule): string {
  return scheme ?? (header === PROXY_PROTOCOL ? 'port' : 'X-Forwarded-Proto')
}
