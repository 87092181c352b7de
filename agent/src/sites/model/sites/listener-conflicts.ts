/** What two sites cannot both have of a gateway's ports. */
import { isIPv4 } from 'node:net'
import { namesOf } from './parts.ts'
import type { Site } from './site.ts'
import { isSamePort, isStream, portText, type StreamPort, streamPortsOf } from './streams.ts'

type Entry = readonly [id: string, site: Site]

/** Only a pair with such a site can conflict. */
export function hasOwnListeners(site: Site): boolean {
  const { ports = [], catchAll = false } = site
  return ports.length > 0 || catchAll || isStream(site)
}

/** Why the first site cannot be stored beside the second; null: it can. */
export function listenerConflict(own: Entry, other: Entry): string | null {
  const [, site] = own
  const [otherId, its] = other
  const port = site.ports?.find(each => its.ports?.includes(each))
  if (port !== undefined && hasTls(site) !== hasTls(its))
    return `the site ${otherId} uses port ${port} ${hasTls(its) ? 'with' : 'without'} TLS: choose another port`
  // Whether two groups share a gateway depends on labels. Each gateway finds that out for itself.
  if (site.group !== undefined && its.group !== undefined && site.group !== its.group) return null
  if (isStream(site) || isStream(its)) return streamConflict(site, other)
  if (site.catchAll && its.catchAll)
    return `the site ${otherId} is already the catch-all site: give it --no-catch-all first`
  return addressConflict(own, other) ?? addressConflict(other, own)
}

/** Only HTTP sites can share a port. */
function streamConflict(site: Site, [otherId, its]: Entry): string | null {
  const taken = portsOf(its)
  const port = portsOf(site).find(own => taken.some(each => isSamePort(each, own)))
  return port ? `the site ${otherId} uses ${portText(port)}: choose another port` : null
}

function portsOf(site: Site): StreamPort[] {
  const further = (site.ports ?? []).map((port): StreamPort => ({ transport: 'tcp', port }))
  return [...further, ...streamPortsOf(site)]
}

/** Clients name no address in their handshake, so they would get the certificate of the catch-all site. */
function addressConflict([catcherId, catcher]: Entry, [id, site]: Entry): string | null {
  const address =
    catcher.catchAll && hasTls(catcher) && hasTls(site) && namesOf(id, site).find(isIPv4)
  return address
    ? `visitors of https://${address} would get the certificate of the catch-all site ${catcherId}: make the address a name of that site, or serve it without TLS`
    : null
}

function hasTls({ tls }: Site): boolean {
  return tls !== 'off'
}
