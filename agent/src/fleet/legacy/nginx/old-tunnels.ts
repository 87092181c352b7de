/**
 * The scripts of 1.1.0 reach the servers of pools through sockets of the relay, as long as nginx's memory lists them. Those
 * sockets are gone. An nginx that has not been reloaded since the upgrade connects by itself once the list is empty.
 */

import { CacheClient } from '../../../framework/platform/nginx-memory.ts'

const TIMEOUT_MS = 10_000

/** One attempt is enough: a newer nginx answers 404, and a stopped one has lost its memory. */
export async function withdrawTunnels(fillSocket: string): Promise<void> {
  const nginx = new CacheClient(fillSocket, TIMEOUT_MS)
  await nginx.post(JSON.stringify({ names: [], slots: {} }), '/tunnels')
  nginx.close()
}
