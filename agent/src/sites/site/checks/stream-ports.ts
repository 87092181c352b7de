/**
 * A guard (a check that the leader runs before it commits a change) that refuses a TCP or UDP site
 * whose new port cannot be opened. The guard asks every gateway whether it can serve TCP and UDP at
 * all, and which of its ports are taken. `StreamChances` is the type of a gateway's response. A
 * gateway that does not respond is ignored.
 */

import { namesText } from '../../../lib/pure/format.ts'
import type { Guard, Observation } from '../../changes/guards/guard.ts'
import { overlap, type StreamChances } from '../../compiler/operator/stream-ports.ts'
import type { Site } from '../../model/sites/site.ts'
import { isSamePort, portText, type StreamPort, streamPortsOf } from '../../model/sites/streams.ts'
import type { EveryGateway } from '../../pools/feature.ts'
import { SITE } from '../kind.ts'
import { remarkToObservation } from './site-check.ts'

const PORT_UNAVAILABLE = 'PORT_UNAVAILABLE'

/** The responses of the gateways, by node name. */
type StreamSupportByNode = ReadonlyMap<string, StreamChances>

export function streamPortGuard(gateways: Pick<EveryGateway, 'streamChances'>): Guard {
  return {
    reasons: { [PORT_UNAVAILABLE]: 'refuse' },
    concerns: ({ kind, before, after }) => kind === SITE.name && newPorts(before, after).length > 0,
    check(changes, { isRestoring }) {
      // An undo is never refused. If it brings back a port that is taken, the gateways report that
      // later in the site's status.
      if (isRestoring) return []
      const groups = new Set(changes.map(({ after }) => after?.group))
      const found = [...groups].map(async group => {
        const chancesByNode = await gateways.streamChances(group)
        return changes
          .filter(({ after }) => after?.group === group)
          .flatMap(({ id, before, after }) =>
            newPorts(before, after).flatMap(port => portObservations(id, port, chancesByNode)),
          )
      })
      return Promise.all(found).then(lists => lists.flat())
    },
  }
}

/**
 * Returns the ports that a change opens. If the site moves to another group of gateways, all its
 * ports count as new.
 */
function newPorts(before: Site | null, after: Site | null): StreamPort[] {
  if (after === null || after.off) return []
  const isServed = before !== null && !before.off && before.group === after.group
  const old = isServed ? streamPortsOf(before) : []
  return streamPortsOf(after).filter(port => !old.some(oldPort => isSamePort(oldPort, port)))
}

/**
 * Returns one finding for each reason why the port cannot be opened. Each finding names the
 * affected gateways.
 */
function portObservations(
  id: string,
  port: StreamPort,
  chancesByNode: StreamSupportByNode,
): Observation[] {
  const nodesByFault = new Map<string, string[]>()

  // Gateways with the same `network` run on one host, and compete for its ports.
  const addressesByNetwork = new Map<string, (string | null)[]>()
  for (const { network, address } of chancesByNode.values())
    addressesByNetwork.set(network, [...(addressesByNetwork.get(network) ?? []), address])

  // `obstacle` says why the gateway can serve no TCP or UDP site at all. `address` is the address
  // on which its sites listen; null means all addresses.
  for (const [node, { obstacle, taken, network, address }] of chancesByNode) {
    const isShared =
      (addressesByNetwork.get(network) ?? []).filter(other => overlap(address, other)).length > 1
    const fault =
      obstacle ??
      taken.find(takenPort => isSamePort(takenPort, port))?.fault ??
      (isShared ? sharedHostFault(port) : null)
    if (fault !== null) nodesByFault.set(fault, [...(nodesByFault.get(fault) ?? []), node])
  }

  return Array.from(nodesByFault, ([fault, nodes]) =>
    remarkToObservation(PORT_UNAVAILABLE, id, {
      field: port.transport,
      message: `on ${namesText(nodes)}: ${fault}`,
    }),
  )
}

function sharedHostFault(port: StreamPort): string {
  return `these gateways share a host, so only one can open ${portText(port)}: limit the site to one with --group, or give each its own sites.address`
}
