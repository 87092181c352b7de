/** The ports of sites for TCP and UDP, and their mistakes. Imports neither Node nor zod, so that the page can use it. */
import type { FieldError } from '../../../types/field-errors.ts'
import { fitsStreams, isStream } from './options/streams.ts'
import { fieldsSetIn } from './options/table.ts'
import { schemeOf } from './parts.ts'
import type { SiteSpec } from './site.ts'

export { isStream }

export type Transport = 'tcp' | 'udp'

export interface StreamPort {
  readonly transport: Transport
  readonly port: number
}

/** The name becomes part of the names of files. */
const NAME_CHARS_MAX = 200
const DNS_PORT = 53
const BALANCES: readonly unknown[] = [undefined, 'round-robin', 'least-conn', 'ip']
const ONLY_HTTP = 'is only for HTTP, and this site has a TCP or UDP port'

/** Empty for an HTTP site. */
export function streamPortsOf(site: Pick<SiteSpec, Transport>): StreamPort[] {
  return (['tcp', 'udp'] as const).flatMap(transport => {
    const port = site[transport]
    return port === undefined ? [] : { transport, port }
  })
}

/** Such as `TCP port 5432`. */
export function portText({ transport, port }: StreamPort): string {
  return `${transport.toUpperCase()} port ${port}`
}

export function isSamePort(one: StreamPort, other: StreamPort): boolean {
  return one.transport === other.transport && one.port === other.port
}

/** How many responses to each datagram end a UDP session. With `any`, only its timeout does. */
export function udpResponsesOf(site: Pick<SiteSpec, 'udp' | 'udpResponses'>): number | 'any' {
  return site.udpResponses ?? (site.udp === DNS_PORT ? 1 : 'any')
}

/** Whether the site keeps each UDP client's session until it is idle. */
export function keepsUdpSessions(site: Pick<SiteSpec, 'udp' | 'udpResponses'>): boolean {
  return site.udp !== undefined && udpResponsesOf(site) === 'any'
}

/** Whether each UDP session is one DNS query, which nobody awaits for long. */
export function servesDnsQueries(site: Pick<SiteSpec, 'udp' | 'udpResponses'>): boolean {
  return site.udp === DNS_PORT && !keepsUdpSessions(site)
}

/** Everywhere else a site without `tls` has TLS. So a site for TCP or UDP is stored with the word `off`. */
export function withStreamDefaults<Site extends SiteSpec>(site: Site): Site {
  return isStream(site) && site.tls === undefined ? { ...site, tls: 'off' } : site
}

/** The options of the site that are only for HTTP. While it has some, its other mistakes would only confuse. */
export function httpOnlyFaults(site: SiteSpec): FieldError[] {
  if (!isStream(site)) return []
  const unfit = fieldsSetIn(site).filter(({ path }) => !fitsStreams(path))
  const outermost = unfit.filter(own => !unfit.some(({ path }) => own.path.startsWith(`${path}.`)))
  const urls = backendFields(site).filter(([, word]) => schemeOf(word) !== undefined)
  return [
    ...outermost.map(({ path }) => ({ field: path, message: ONLY_HTTP })),
    ...(site.paths?.length ? [{ field: 'paths', message: ONLY_HTTP }] : []),
    ...urls.map(([field]) => ({ field, message: `a URL ${ONLY_HTTP}: write HOST:PORT` })),
  ]
}

export function streamFaults(site: SiteSpec, name: string): FieldError[] {
  if (!isStream(site)) return []
  const { tcp, udp, tls = 'off', balance, check, checkPort, proxyProtocol } = site
  const sockets = backendFields(site).filter(([, word]) => word.startsWith('unix:'))
  const candidates: (readonly [field: string, message: string | false])[] = [
    ['name', name.length > NAME_CHARS_MAX && `must have at most ${NAME_CHARS_MAX} characters`],
    ['tls', tls !== 'off' && tcp === undefined && 'needs a TCP port: nginx has no TLS for UDP'],
    ['acme', site.acme !== undefined && site.tls === undefined && 'needs TLS: add --tls acme'],
    [
      'balance',
      !BALANCES.includes(balance) && 'must be round-robin, least-conn or ip for TCP and UDP',
    ],
    [
      'check',
      proxyProtocol === true &&
        checkPort === undefined &&
        String(check).startsWith('/') &&
        'cannot be a path, because a check does not send the PROXY protocol: use --check tcp, or another port (--check-port)',
    ],
    ...sockets.map(([field]) => [field, udp !== undefined && 'must be HOST:PORT for UDP'] as const),
  ]
  return candidates.flatMap(([field, message]) => (message ? { field, message } : []))
}

function backendFields(site: SiteSpec): (readonly [field: string, word: string])[] {
  return (['to', 'backup'] as const).flatMap(list =>
    (site[list] ?? []).map((word, at) => [`${list}.${at}`, word] as const),
  )
}
