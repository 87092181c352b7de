/**
 * Site checks that find likely mistakes in the addresses of backends, without contacting them: a
 * backend that is the gateway itself, and an address that suggests another protocol, such as port
 * 443 with plain HTTP. The user sees them as warnings when the site is written.
 *
 * `inEachLocation` runs a check on each "location": the site itself and each of its paths. A
 * location lists its backends in the options `to`, `php` and `backup`.
 */
import { namesOf, protocolOf, type SpecLocation } from '../../model/sites/parts.ts'
import { isStream } from '../../model/sites/streams.ts'
import { type CheckedSite, inEachLocation, isRetargeted, type SiteCheck } from './site-check.ts'

/** The ports and the address on which the gateways serve sites. */
export interface Listeners {
  readonly http: number | null
  readonly https: number | null
  readonly address?: string | null | undefined
}

/**
 * Reports a backend whose address is the gateway itself. Another program may be listening on that
 * port, so only the replacement of a site's target counts as a loss.
 */
export function loopCheck({ http, https, address }: Listeners): SiteCheck {
  return {
    reason: 'BACKEND_IS_GATEWAY',
    severity: 'inform',
    isLoss: isRetargeted,
    check: inEachLocation(function* (location, site) {
      if (setsHost(location, site)) return
      const ports = [http, https, site.spec.tcp, site.spec.udp, ...(site.spec.ports ?? [])]
      const hosts = [address ?? '127.0.0.1', ...namesOf(site.name, site.spec)]
      const gatewayAddresses = hosts.flatMap(host => ports.map(port => `${host}:${port}`))
      for (const [field, backend] of addressesIn(location, 'to')) {
        if (!gatewayAddresses.includes(backend)) continue
        yield {
          field,
          message: `${backend} is where the gateway itself serves sites, so requests may loop`,
          remedy: "name the application's port",
        }
      }
    }),
  }
}

/** Reports a backend whose address suggests another protocol than the site uses. */
export const PROTOCOL_CHECK: SiteCheck = {
  reason: 'BACKEND_PROTOCOL',
  severity: 'inform',
  isLoss: isRetargeted,
  check: inEachLocation(function* (location, { spec }) {
    // The check does not apply to TCP and UDP sites.
    if (isStream(spec)) return
    const protocol = protocolOf(location) ?? 'http'
    for (const [field, backend] of addressesIn(location, location.php ? 'php' : 'to')) {
      const mismatch = MISMATCHES.find(
        candidate => candidate.given === protocol && candidate.address.test(backend),
      )
      if (mismatch === undefined) continue
      yield { field, message: `${backend} ${mismatch.problem}`, remedy: mismatch.remedy }
    }
  }),
}

/**
 * Each entry has a protocol that the site uses (`given`), and a pattern for the addresses that
 * suggest another protocol.
 */
const MISMATCHES = [
  {
    given: 'http',
    address: /^unix:.*(?:fpm|fcgi|fastcgi)[^/]*$/,
    problem: 'seems to speak FastCGI, but gets HTTP',
    remedy: 'for PHP, use --directory with --php in place of --to',
  },
  {
    given: 'http',
    address: /:8?443$/,
    problem: 'has a port for HTTPS, but gets plain HTTP',
    remedy: 'put https:// before the address',
  },
  {
    given: 'https',
    address: /:80$/,
    problem: 'has the port of plain HTTP, but gets HTTPS',
    remedy: 'use http://, or the port for HTTPS',
  },
  {
    given: 'fastcgi',
    address: /:(?:80|443|8080)$/,
    problem: 'has the port of a web server, but gets FastCGI',
    remedy: 'name the address of php-fpm, or reach the web server with --to',
  },
] as const

/**
 * Returns the backends of `list` and of `backup`, without their weights, such as `*2`. Each address
 * is paired with its field, such as `to.0`.
 */
function addressesIn(location: SpecLocation, list: 'to' | 'php'): (readonly [string, string])[] {
  return ([list, 'backup'] as const).flatMap(field =>
    (location[field] ?? []).map(
      (word, index) => [`${field}.${index}`, word.replace(/\*\d+$/, '')] as const,
    ),
  )
}

/**
 * Whether the location sets the Host header. A request to the gateway itself then reaches another
 * site, and does not loop.
 */
function setsHost(location: SpecLocation, { spec }: CheckedSite): boolean {
  const names = Object.keys({ ...spec.requestHeaders, ...location.requestHeaders })
  return names.some(name => name.toLowerCase() === 'host')
}
