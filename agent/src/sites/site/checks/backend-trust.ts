/**
 * A site check that reports TLS backends whose certificate nginx will refuse. Such backends pass
 * every health check, but each visitor gets a 502. The leader finds them by making a TLS handshake
 * itself, with the server name and the trusted root certificates that nginx will use.
 *
 * The option `serverTls` has the TLS settings for a site's backends. The protocols with TLS end in
 * `s`: `https` and `grpcs`. If a site lists its backends directly, they are stored as a pool whose
 * field `site` names that site.
 */

import { once } from 'node:events'
import { existsSync, readFileSync } from 'node:fs'
import { isIP } from 'node:net'
import { connect, createSecureContext, type SecureContext } from 'node:tls'
import { codeOf } from '../../../lib/os/files.ts'
import { parseHostPort } from '../../../lib/os/sockets.ts'
import { ROOT_FILES } from '../../../lib/os/trusted-roots.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { isWildcard } from '../../model/host-names.ts'
import { locationsOf, type SpecLocation } from '../../model/sites/parts.ts'
import type { Site } from '../../model/sites/site.ts'
import { POOL, type Pool, PROBE_MS_MAX, upAddresses } from '../../pools/feature.ts'
import { isRetargeted, type Remark, type SlowSiteCheck } from './site-check.ts'

const PROBED_BACKENDS_MAX = 3
/** The codes of OpenSSL's errors for a peer that responds with something other than TLS. */
const NO_TLS = /^ERR_SSL_(?:WRONG_VERSION_NUMBER|PACKET_LENGTH_TOO_LONG)$/
const SPEAKS_NO_TLS: Remark = { message: 'does not speak TLS', remedy: 'change --protocol' }

/**
 * Caches the host's trusted roots for all sites of one write, because loading them takes some tens
 * of milliseconds.
 */
const hostRootsByWrite = new WeakMap<object, SecureContext>()

/** The check. It connects to the first few backends of each pool that the site itself defines. */
export const TRUST_CHECK: SlowSiteCheck = {
  reason: 'BACKEND_NOT_TRUSTED',
  severity: 'inform',
  isLoss: isRetargeted,
  check({ name: site, after }, context) {
    // `after.stored` is the changed site. A location is the site itself or one of its paths, and
    // `prefix` begins the names of its fields, as in `paths.0.`.
    const probes = locationsOf(after?.stored ?? {}).flatMap(([prefix, location]) => {
      const { name = site, verify = true } = location.serverTls ?? {}
      const pool = context.after(POOL, location.pool ?? '')
      if (!location.protocol?.endsWith('s') || !verify || isWildcard(name) || isIP(name)) return []
      if (pool?.site !== site) return []
      return backendsToProbe(pool).map(async (server): Promise<Remark[]> => {
        const fault = await probeTlsFault(server, name, loadTrustedRoots(location, context))
        if (fault === null) return []
        const message = `visitors of ${site}${location.path ?? ''} would get a 502, because ${server} ${fault.message}`
        return [{ ...fault, field: `${prefix}to`, message }]
      })
    })
    if (probes.length === 0) return []
    return Promise.all(probes.map(probe => probe.catch(() => []))).then(all => all.flat())
  },
}

/**
 * Finds the pools that a change wrongly switches to TLS: none of their first few backends speaks
 * TLS. Only pools that the site itself defines are checked. An untrusted certificate is not
 * reported here, because each gateway has its own root certificates. Pools that are limited to a
 * group of gateways are skipped, because the same address may lead to a different backend from
 * those gateways than from this host.
 */
export async function poolsWithoutTls(
  name: string,
  { before, after }: { readonly before: Site; readonly after: Site },
  poolOf: (name: string) => Pool | null,
): Promise<string[]> {
  const withTls = (site: Site): string[] =>
    locationsOf(site).flatMap(
      ([, location]) => (location.protocol?.endsWith('s') && location.pool) || [],
    )
  const old = withTls(before)

  const found = [...new Set(withTls(after))].map(async id => {
    const pool = poolOf(id)
    if (old.includes(id) || pool?.site !== name || (pool.group ?? after.group)) return []
    const handshakeFault = (server: string) =>
      probeTlsFault(server, name, createSecureContext({ ca: [] }))
    const faults = await Promise.all(
      backendsToProbe(pool).map(server => handshakeFault(server).catch(() => null)),
    )
    return faults.length > 0 && faults.every(fault => fault === SPEAKS_NO_TLS) ? [id] : []
  })
  return (await Promise.all(found)).flat()
}

/** Returns the first few backends that are up, without unix sockets and SRV names. */
function backendsToProbe(pool: Pool): string[] {
  return upAddresses(pool)
    .filter(address => !/^(?:unix|srv):\D/.test(address))
    .slice(0, PROBED_BACKENDS_MAX)
}

/**
 * Returns the roots that verify a location's backends: the option `serverTls.ca`, or else the
 * host's roots. `write` is an object that identifies the write, and is only the key for the cache.
 */
function loadTrustedRoots({ serverTls }: SpecLocation, write: object): SecureContext {
  if (serverTls?.ca) return createSecureContext({ ca: serverTls.ca })
  const file = ROOT_FILES.find(existsSync)
  const roots =
    hostRootsByWrite.get(write) ?? createSecureContext({ ca: file ? readFileSync(file) : [] })
  hostRootsByWrite.set(write, roots)
  return roots
}

/**
 * Makes a TLS handshake, and returns what is wrong with the backend. Returns null if the backend is
 * trusted. Also returns null if the backend does not respond, because the health check reports
 * that.
 */
async function probeTlsFault(
  server: string,
  name: string,
  roots: SecureContext,
): Promise<Remark | null> {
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
    const speaksNoTls = NO_TLS.test(codeOf(error) ?? '')
    return speaksNoTls ? SPEAKS_NO_TLS : null
  } finally {
    socket.destroy()
  }
}
