/**
 * Lists the *targets* of a site: each combination of name, scheme and port at which visitors reach
 * it, such as `https://shop.example` and `http://www.shop.example:8080`. The site probes
 * (site-probes.ts) test each target on this gateway's nginx.
 */
import { isIP } from 'node:net'
import { servesPlainHttp } from '../../compiler/site-probe.ts'
import { isWildcard } from '../../model/host-names.ts'
import { namesOf } from '../../model/sites/parts.ts'
import type { Ports } from '../../model/sites/ports.ts'
import type { Site } from '../../model/sites/site.ts'
import { isStream } from '../../model/sites/streams.ts'

/**
 * The loopback address from which probes request pages. Log lines with this client address are not
 * counted as traffic.
 */
export const PROBE_ADDRESS = '127.82.65.70'

export interface Target {
  readonly site: string
  /** The name as the site lists it, which may be a wildcard. */
  readonly name: string
  readonly isTls: boolean
  readonly port: number
  /**
   * A URL such as `https://shop.example`. It includes the port only if that is one of the site's extra ports. The
   * standard HTTP and HTTPS ports are left out because they may differ between gateways, and the URL must be the same
   * on all gateways.
   */
  readonly url: string
}

/**
 * Returns a site's targets. The HTTP port is left out if it only redirects to HTTPS. A name that is
 * an IP address gets no HTTPS target, because clients send no SNI for an address.
 */
export function targetsOf(id: string, site: Site, { http, https }: Ports): Target[] {
  if (isStream(site)) return []
  const hasTls = site.tls !== 'off'
  const extraPorts = (site.ports ?? []).filter(port => port !== http && port !== https)
  const endpoints = extraPorts.map(port => ({ isTls: hasTls, port, suffix: `:${port}` }))
  if (servesPlainHttp(site)) endpoints.unshift({ isTls: false, port: http, suffix: '' })
  if (hasTls) endpoints.unshift({ isTls: true, port: https, suffix: '' })
  return endpoints.flatMap(({ isTls, port, suffix }) =>
    namesOf(id, site)
      .filter(name => !isTls || isIP(name) === 0)
      .map(name => {
        const url = `${isTls ? 'https' : 'http'}://${name}${suffix}`
        return { site: id, name, isTls, port, url }
      }),
  )
}

/**
 * Returns the host name that a probe sends. For `*.example.com` it is
 * `raft-nginx-probe.example.com`.
 */
export function probeHostName({ name }: Pick<Target, 'name'>): string {
  return isWildcard(name) ? `raft-nginx-probe${name.slice(1)}` : name
}
