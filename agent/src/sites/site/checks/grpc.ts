/**
 * A site check that reports a gRPC backend which was given without `grpc://`. Such a backend passes
 * the TCP health check, but each visitor gets an error. Most gRPC servers send an HTTP/2 SETTINGS
 * frame as soon as a client connects. So the leader detects them by connecting and waiting for that
 * greeting, without sending anything.
 */

import { once } from 'node:events'
import { connect } from 'node:net'
import { parseHostPort } from '../../../lib/os/sockets.ts'
import { locationsOf } from '../../model/sites/parts.ts'
import { POOL, PROBE_MS_MAX, upAddresses } from '../../pools/feature.ts'
import { isRetargeted, type Remark, resultOrTimeout, type SlowSiteCheck } from './site-check.ts'

/** Time to wait for the greeting. An HTTP/1 backend stays silent. */
const GREETING_MS = 200
/** Bytes 3 to 8 of the first frame of a server (RFC 9113): the type SETTINGS, no flags, stream 0. */
const SETTINGS_HEAD = '040000000000'

/**
 * Connects to one new backend of each pool that the site itself defines (`pool.site`).
 * `after.stored` is the changed site. `context.before` and `context.after` return a rule as it is
 * before and after the change.
 */
export const GRPC_CHECK: SlowSiteCheck = {
  reason: 'BACKEND_ONLY_HTTP2',
  severity: 'inform',
  isLoss: isRetargeted,
  check({ name, after }, context) {
    const probes: Promise<Remark[]>[] = []
    for (const [prefix, location] of locationsOf(after?.stored ?? {})) {
      const pool = context.after(POOL, location.pool ?? '')
      if (pool?.site !== name || (location.protocol ?? 'http') !== 'http') continue

      // The first new backend is probed, except for unix sockets and SRV names. `upAddresses` returns the
      // addresses of the backends that are not drained or disabled.
      const oldBackends = upAddresses(context.before(POOL, location.pool ?? ''))
      const backend = upAddresses(pool).find(
        address => !oldBackends.includes(address) && !/^(?:unix|srv):\D/.test(address),
      )
      if (backend === undefined) continue

      const remark = {
        field: `${prefix}to`,
        message: `visitors of ${name}${location.path ?? ''} get errors, because ${backend} speaks only HTTP/2`,
        remedy: `if it is a gRPC server, write grpc://${backend}`,
      }
      probes.push(
        greetsWithHttp2(backend).then(
          greets => (greets ? [remark] : []),
          () => [],
        ),
      )
    }
    return probes.length === 0 ? [] : Promise.all(probes).then(all => all.flat())
  },
}

async function greetsWithHttp2(backend: string): Promise<boolean> {
  const address = parseHostPort(backend)
  if (address === null) return false
  const socket = connect(address).on('error', () => {})
  try {
    await once(socket, 'connect', { signal: AbortSignal.timeout(PROBE_MS_MAX) })
    const greeting = once(socket, 'data').then(([bytes]) => bytes as Buffer)
    const bytes = await resultOrTimeout(GREETING_MS, greeting)
    return bytes?.toString('hex', 3, 9) === SETTINGS_HEAD
  } finally {
    socket.destroy()
  }
}
