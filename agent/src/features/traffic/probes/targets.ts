/** The names, schemes and ports at which visitors reach a site. Pure. */
import { isIP } from 'node:net'
import { servesPlainHttp } from '../../../compiler/site-probe.ts'
import { isWildcard } from '../../../model/host-names.ts'
import { namesOf } from '../../../model/sites/parts.ts'
import type { Ports } from '../../../model/sites/ports.ts'
import type { Site } from '../../../model/sites/site.ts'

/** The source of a gateway's own requests for pages. They are no visitors, so their lines are not counted. */
export const PROBE_ADDRESS = '127.82.65.70'

export interface Target {
  readonly site: string
  /** as the site has it, so perhaps a wildcard */
  readonly name: string
  readonly isTls: boolean
  readonly port: number
  /** Such as `https://shop.example`. It names only a further port, so it is the same on all gateways. */
  readonly url: string
}

/** Without the port that only redirects to HTTPS, and without addresses by HTTPS, for which a client sends no name. */
export function targetsOf(id: string, site: Site, { http, https }: Ports): Target[] {
  const hasTls = site.tls !== 'off'
  const further = (site.ports ?? []).filter(port => port !== http && port !== https)
  const endpoints = further.map(port => ({ isTls: hasTls, port, suffix: `:${port}` }))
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

/** The name that a probe sends. */
export function hostOf({ name }: Pick<Target, 'name'>): string {
  return isWildcard(name) ? `raft-nginx-probe${name.slice(1)}` : name
}
