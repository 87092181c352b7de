/**
 * Reports a gRPC backend that was given without `grpc://`. It passes the TCP check, but each
 * visitor gets an error. Most such backends greet a new connection with their HTTP/2 settings, so
 * this check only listens, and sends nothing.
 */

import { once } from 'node:events'
import { connect } from 'node:net'
import { locationsOf } from '../../../model/sites/parts.ts'
import { parseHostPort } from '../../../os/sockets.ts'
import { POOL, upOf } from '../../pools/feature.ts'
import { PROBE_MS_MAX } from '../first-probes.ts'
import { type Remark, type SlowSiteCheck, within } from './site-check.ts'

/** Time to wait for the greeting. An HTTP/1 backend stays silent. */
const GREETING_MS = 200
/** Bytes 3 to 8 of the first frame of a server (RFC 9113): the type SETTINGS, no flags, stream 0. */
const SETTINGS_HEAD = '040000000000'

/** Connects to one new backend of each of the site's own pools. */
export const GRPC_CHECK: SlowSiteCheck = {
  reason: 'BACKEND_ONLY_HTTP2',
  severity: 'inform',
  check({ name, after }, context) {
    const asked: Promise<Remark[]>[] = []
    for (const [prefix, own] of locationsOf(after?.stored ?? {})) {
      const pool = context.after(POOL, own.pool ?? '')
      if (pool?.site !== name || (own.protocol ?? 'http') !== 'http') continue
      const known = upOf(context.before(POOL, own.pool ?? ''))
      const server = upOf(pool).find(
        each => !known.includes(each) && !/^(?:unix|srv):\D/.test(each),
      )
      if (server === undefined) continue
      const remark = {
        field: `${prefix}to`,
        message: `visitors of ${name}${own.path ?? ''} get errors, because ${server} speaks only HTTP/2`,
        remedy: `if it is a gRPC server, write grpc://${server}`,
      }
      asked.push(
        greetsWithHttp2(server).then(
          greets => (greets ? [remark] : []),
          () => [],
        ),
      )
    }
    return asked.length === 0 ? [] : Promise.all(asked).then(all => all.flat())
  },
}

async function greetsWithHttp2(server: string): Promise<boolean> {
  const address = parseHostPort(server)
  if (address === null) return false
  const socket = connect(address).on('error', () => {})
  try {
    await once(socket, 'connect', { signal: AbortSignal.timeout(PROBE_MS_MAX) })
    const greeting = once(socket, 'data').then(([bytes]) => bytes as Buffer)
    const bytes = await within(GREETING_MS, greeting)
    return bytes?.toString('hex', 3, 9) === SETTINGS_HEAD
  } finally {
    socket.destroy()
  }
}
