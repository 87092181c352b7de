/** Puts a delay between the members of a cluster on one host. */

import { Remote } from '../edges/remote.ts'
import type { Wire } from '../edges/wire.ts'
import type { Session } from '../session.ts'

/** The address on which a server with a delayed port listens. */
export const BEHIND_WIRE = '127.0.0.2'

/** Connections to these ports of 127.0.0.1 reach the same port of `BEHIND_WIRE`, and every byte is delayed. */
export async function delayPorts(
  session: Session,
  ports: readonly number[],
  roundTripMs: number,
): Promise<void> {
  const wire = new Remote<Wire>(new URL('../edges/wire.ts', import.meta.url))
  session.teardown(() => wire.kill())
  await wire.call('open', { ports, roundTripMs })
}
