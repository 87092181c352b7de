/** Tells of servers whose certificate nginx will refuse. They pass every check, and each visitor gets a 502. */

import { once } from 'node:events'
import { existsSync, readFileSync } from 'node:fs'
import { isIP } from 'node:net'
import { connect, createSecureContext, type SecureContext } from 'node:tls'
import { messageOf } from '../../lib/error-message.ts'
import { isWildcard } from '../../model/host-names.ts'
import { locationsOf, type SpecLocation } from '../../model/sites/parts.ts'
import { codeOf } from '../../os/files.ts'
import { parseHostPort } from '../../os/sockets.ts'
import { ROOT_FILES } from '../../os/trusted-roots.ts'
import { upOf } from '../pools/feature.ts'
import type { SitePlan } from './changes.ts'
import { PROBE_MS_MAX } from './first-probes.ts'

const ASKED_MAX = 3
const NO_TLS = /^ERR_SSL_(?:WRONG_VERSION_NUMBER|PACKET_LENGTH_TOO_LONG)$/

/** A warning for each of the first servers of the site's own pools. Never rejects. */
export async function trustWarnings(id: string, { site, pools }: SitePlan): Promise<string[]> {
  let hostRoots: SecureContext | undefined
  const rootsOf = ({ serverTls }: SpecLocation): SecureContext => {
    if (serverTls?.ca) return createSecureContext({ ca: serverTls.ca })
    const file = ROOT_FILES.find(existsSync)
    hostRoots ??= createSecureContext({ ca: file ? readFileSync(file) : [] })
    return hostRoots
  }
  const asked = locationsOf(site ?? {}).flatMap(([, place]) => {
    const { name = id, verify = true } = place.serverTls ?? {}
    if (!place.protocol?.endsWith('s') || !verify || isWildcard(name) || isIP(name)) return []
    const servers = upOf(pools.get(place.pool ?? '')).filter(each => !/^(?:unix|srv):\D/.test(each))
    return servers.slice(0, ASKED_MAX).map(async server => {
      const fault = await faultOf(server, name, rootsOf(place))
      return fault
        ? `visitors of ${id}${place.path ?? ''} get a 502, because ${server} ${fault}`
        : []
    })
  })
  return (await Promise.all(asked.map(each => each.catch(() => [])))).flat()
}

/** Empty if it is trusted, or does not answer: its check tells of that. */
async function faultOf(server: string, name: string, roots: SecureContext): Promise<string> {
  const trust = { servername: name, secureContext: roots, rejectUnauthorized: false }
  const socket = connect({ ...parseHostPort(server), ...trust }).on('error', () => {})
  try {
    await once(socket, 'secureConnect', { signal: AbortSignal.timeout(PROBE_MS_MAX) })
    if (socket.authorized) return ''
    const cause = messageOf(socket.authorizationError)
    return cause === 'ERR_TLS_CERT_ALTNAME_INVALID'
      ? `has no certificate for ${name}: give its name with --server-name`
      : `has a certificate that is not trusted (${cause}): give its roots with --server-ca, or use --no-verify`
  } catch (error) {
    return NO_TLS.test(codeOf(error) ?? '') ? 'does not speak TLS: change --protocol' : ''
  } finally {
    socket.destroy()
  }
}
