/**
 * Turns the SRV records (RFC 2782) of a backend `srv:NAME` into addresses, each with a weight and a
 * priority. host-names.ts queries the records and calls `resolveSrvTargets`. Priorities are shifted
 * so that the best is 0, and weights are scaled to the range of a pool, 1 to 1000.
 */
import type { SrvRecord } from 'node:dns'
import { isNoSuchName } from '../../lib/os/host-lookup.ts'
import { BACKENDS_MAX } from '../model/pools/api-types.ts'
import { IP_AND_PORT } from './addresses.ts'
import type { Health } from './schema.ts'

/** The weight and priority of each `IP:PORT`, sorted by address. */
export type ServiceRecords = NonNullable<Health['services']>[string]

const WEIGHT_MAX = 1000

/**
 * Resolves the targets of SRV records, and returns the weight and priority of each address.
 * @param resolveTarget resolves `HOST:PORT`
 * @throws if DNS fails for one of the targets
 */
export async function resolveSrvTargets(
  listed: readonly SrvRecord[],
  resolveTarget: (server: string) => Promise<string[]>,
): Promise<ServiceRecords> {
  const records = listed
    // The target `.` says that there is no such service.
    .filter(({ name, port }) => /^\w[\w.-]*$/.test(name) && port > 0)
    .sort((a, b) => a.priority - b.priority || a.name.localeCompare(b.name) || a.port - b.port)
    .slice(0, BACKENDS_MAX)

  const resolved = await Promise.all(
    records.map(async record => {
      // A target is an absolute name, and the final dot keeps the search domains from it.
      const target = `${record.name.replace(/\.?$/, '.')}:${record.port}`
      const addresses = await resolveTarget(target).catch(error =>
        isNoSuchName(error) ? [] : Promise.reject(error),
      )
      return addresses.map(address => ({ ...record, address }))
    }),
  )

  const servers = resolved.flat().filter(({ address }) => IP_AND_PORT.safeParse(address).success)
  if (servers.length === 0 && records.length > 0)
    throw Object.assign(new Error('no target of the SRV records has an address'), {
      code: 'ENOTFOUND',
    })

  // The list is sorted by priority, so an address that occurs twice keeps its better record.
  const bestPriority = servers[0]?.priority ?? 0
  const entries = servers
    .filter(({ address }, index) => servers.findIndex(other => other.address === address) === index)
    .slice(0, BACKENDS_MAX)
    .map(server => {
      const peers = servers.filter(({ priority }) => priority === server.priority)
      const record = {
        weight: scaledWeight(server, peers),
        priority: server.priority - bestPriority,
      }
      return [server.address, record] as const
    })
  return Object.fromEntries(entries.sort(([a], [b]) => (a < b ? -1 : 1)))
}

/**
 * Converts an SRV weight to a pool's weight, in proportion to the other records of the same
 * priority (`peers`). SRV weights go up to 65,535. An SRV weight of 0 means "hardly ever", and
 * becomes 1.
 */
function scaledWeight({ weight }: SrvRecord, peers: readonly SrvRecord[]): number {
  const highest = Math.max(...peers.map(peer => peer.weight))
  if (highest === 0) return 1
  const fits = highest <= WEIGHT_MAX && peers.every(peer => peer.weight > 0)
  return fits ? weight : Math.max(1, Math.round((weight * WEIGHT_MAX) / highest))
}
