/**
 * Tells of a gRPC server that was given without `grpc://`. It passes the check by connection, and each visitor gets an error.
 * Most such servers greet a new connection with their HTTP/2 settings, so this only listens, and sends nothing.
 */

import { once } from 'node:events'
import { connect } from 'node:net'
import { locationsOf } from '../../model/sites/parts.ts'
import { parseHostPort } from '../../os/sockets.ts'
import { upOf } from '../pools/feature.ts'
import { type SitePlan, type Stored, storedPool } from './changes.ts'

/** A server of HTTP/1 stays silent for all of this time. A reload takes longer. */
const GREETING_MS = 200
/** Bytes 3 to 8 of the first frame of a server (RFC 9113): the type SETTINGS, no flags, stream 0. */
const SETTINGS_HEAD = '040000000000'

/** Asks one new server of each of the site's own pools. Never rejects. */
export async function grpcWarnings(
  id: string,
  { site, pools }: SitePlan,
  stored: Stored,
): Promise<string[]> {
  const asked = locationsOf(site ?? {}).map(
    async ([, { pool = '', protocol = 'http', path = '' }]) => {
      const known = upOf(storedPool(pool, stored))
      const server = upOf(pools.get(pool)).find(
        each => !known.includes(each) && !/^(?:unix|srv):\D/.test(each),
      )
      if (protocol !== 'http' || server === undefined) return []
      return (await greetsWithHttp2(server).catch(() => false))
        ? `visitors of ${id}${path} get errors, because ${server} speaks only HTTP/2: if it is a gRPC server, write grpc://${server}`
        : []
    },
  )
  return (await Promise.all(asked)).flat()
}

async function greetsWithHttp2(server: string): Promise<boolean> {
  const address = parseHostPort(server)
  if (address === null) return false
  const socket = connect(address).on('error', () => {})
  try {
    const [bytes] = await once(socket, 'data', { signal: AbortSignal.timeout(GREETING_MS) })
    return (bytes as Buffer).toString('hex', 3, 9) === SETTINGS_HEAD
  } finally {
    socket.destroy()
  }
}
