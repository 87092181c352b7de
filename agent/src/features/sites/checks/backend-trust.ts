/**
 * Reports backends whose certificate nginx will refuse. They pass every health check, but each
 * visitor gets a 502.
 */

import { once } from 'node:events'
import { existsSync, readFileSync } from 'node:fs'
import { isIP } from 'node:net'
import { connect, createSecureContext, type SecureContext } from 'node:tls'
import { messageOf } from '../../../lib/error-message.ts'
import { isWildcard } from '../../../model/host-names.ts'
import { locationsOf, type SpecLocation } from '../../../model/sites/parts.ts'
import { codeOf } from '../../../os/files.ts'
import { parseHostPort } from '../../../os/sockets.ts'
import { ROOT_FILES } from '../../../os/trusted-roots.ts'
import { POOL, upOf } from '../../pools/feature.ts'
import { PROBE_MS_MAX } from '../first-probes.ts'
import type { Remark, SlowSiteCheck } from './site-check.ts'

const ASKED_MAX = 3
const NO_TLS = /^ERR_SSL_(?:WRONG_VERSION_NUMBER|PACKET_LENGTH_TOO_LONG)$/

/** Loading the host's roots takes some tens of milliseconds, so the sites of one request share them. */
const hostRoots = new WeakMap<object, SecureContext>()

/** Connects to the first few backends of the site's own pools. */
export const TRUST_CHECK: SlowSiteCheck = {
  reason: 'BACKEND_NOT_TRUSTED',
  severity: 'inform',
  check({ name: site, after }, context) {
    const asked = locationsOf(after?.stored ?? {}).flatMap(([prefix, own]) => {
      const { name = site, verify = true } = own.serverTls ?? {}
      const pool = context.after(POOL, own.pool ?? '')
      if (!own.protocol?.endsWith('s') || !verify || isWildcard(name) || isIP(name)) return []
      if (pool?.site !== site) return []
      const servers = upOf(pool).filter(each => !/^(?:unix|srv):\D/.test(each))
      return servers.slice(0, ASKED_MAX).map(async (server): Promise<Remark[]> => {
        const fault = await faultOf(server, name, rootsOf(own, context))
        if (fault === null) return []
        const message = `visitors of ${site}${own.path ?? ''} get a 502, because ${server} ${fault.message}`
        return [{ ...fault, field: `${prefix}to`, message }]
      })
    })
    if (asked.length === 0) return []
    return Promise.all(asked.map(each => each.catch(() => []))).then(all => all.flat())
  },
}

function rootsOf({ serverTls }: SpecLocation, request: object): SecureContext {
  if (serverTls?.ca) return createSecureContext({ ca: serverTls.ca })
  const file = ROOT_FILES.find(existsSync)
  const roots =
    hostRoots.get(request) ?? createSecureContext({ ca: file ? readFileSync(file) : [] })
  hostRoots.set(request, roots)
  return roots
}

/**
 * Returns null if the backend is trusted, or if it does not respond, which its health check
 * reports.
 */
async function faultOf(server: string, name: string, roots: SecureContext): Promise<Remark | null> {
  const trust = { servername: name, secureContext: roots, rejectUnauthorized: false }
  const socket = connect({ ...parseHostPort(server), ...trust }).on('error', () => {})
  try {
    await once(socket, 'secureConnect', { signal: AbortSignal.timeout(PROBE_MS_MAX) })
    if (socket.authorized) return null
    const cause = messageOf(socket.authorizationError)
    if (cause === 'ERR_TLS_CERT_ALTNAME_INVALID')
      return {
        message: `has no certificate for ${name}`,
        remedy: 'give its name with --server-name',
      }
    return {
      message: `has a certificate that is not trusted (${cause})`,
      remedy: 'give its roots with --server-ca, or use --no-verify',
    }
  } catch (error) {
    const isPlain = NO_TLS.test(codeOf(error) ?? '')
    return isPlain ? { message: 'does not speak TLS', remedy: 'change --protocol' } : null
  } finally {
    socket.destroy()
  }
}
