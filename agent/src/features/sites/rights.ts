/** What the scope `site:HOST` does not give, and what mere readers do not see. changes/plan/rights.ts applies it. */
import { hash } from 'node:crypto'
import type { Need } from '../../model/rules/kind.ts'
import { locationsOf, poolsOf, type SiteLocation } from '../../model/sites/parts.ts'
import { HIDDEN, SECRET_HEADER, type Site } from '../../model/sites/site.ts'

export function needsOf(site: Site): Need[] {
  const { aliases = [], acme = {}, limits = [] } = site
  const forAdmins = [
    ...locationsOf(site).map(([, { directory }]) => directory && `the directory ${directory}`),
    // Variables may hold what a site must not read.
    ...limits.map(({ by }) => by?.startsWith('var:') && `a limit by ${by}`),
    // The CAs and their accounts belong to all sites.
    acme.directory && `the ACME directory ${acme.directory}`,
    acme.email && `the ACME account of ${acme.email}`,
    acme.ca && `the roots ${hash('sha256', acme.ca).slice(0, 16)} of an ACME directory`,
  ]
  return [
    ...aliases.map((name): Need => ({ what: `the name ${name}`, scope: ['site', name] })),
    ...poolsOf(site).map(
      (pool): Need => ({ what: `the pool ${pool}`, scope: ['pool', pool], ifStored: true }),
    ),
    ...forAdmins.flatMap(what => (what ? { what } : [])),
  ]
}

/** `HOST:PORT` of the services that decide on access. */
export function servicesOf(site: Site): string[] {
  return locationsOf(site).flatMap(([, { access }]) => {
    if (access?.service === undefined) return []
    const { hostname, port, protocol } = new URL(access.service.url)
    return `${hostname}:${port || (protocol === 'https:' ? 443 : 80)}`
  })
}

export function masked<Whole extends Pick<Site, 'paths'> & SiteLocation>(site: Whole): Whole {
  return { ...maskedPlace(site), ...(site.paths && { paths: site.paths.map(maskedPlace) }) }
}

function maskedPlace<Own extends SiteLocation>(location: Own): Own {
  const { access, requestHeaders } = location
  const hidden = (values: Record<string, string>, names: RegExp) =>
    Object.fromEntries(
      Object.entries(values).map(([name, text]) => [
        name,
        text && names.test(name) ? HIDDEN : text,
      ]),
    )
  return {
    ...location,
    ...(access?.users && { access: { ...access, users: hidden(access.users, /^/) } }),
    ...(requestHeaders && { requestHeaders: hidden(requestHeaders, SECRET_HEADER) }),
  }
}
