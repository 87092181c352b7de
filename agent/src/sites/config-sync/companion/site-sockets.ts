/**
 * Lets one reload bring both a pushed `listen` on a single address and the sites that fit it. nginx gives a connection only to
 * the servers whose address matches best, so sites repeat each such address of the operator's. With outdated sites, a removed
 * `listen` would leave its address to them alone, and a new one would take its address from them.
 */

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { isWildcard } from '../../../nginx/host-listeners.ts'
import type { Description } from '../../compiler/process/generations.ts'
import type { BoundAddress } from '../../compiler/site-renderer.ts'

/** The compiler looks at the files every 2 s. It may be stopped, or have a reason to leave a socket out. */
const WAIT_MS = 8_000
const POLL_MS = 100

export interface SitePorts {
  readonly http: number
  readonly https: number
  /** null: all */
  readonly address: string | null
}

/**
 * Waits until the compiler has written the sites for the installed files.
 * @param link to the compiler's newest generation
 * @param listens the operator's TCP sockets in `http {}`
 */
export async function untilSitesFit(
  link: string,
  { http, https, address }: SitePorts,
  listens: readonly BoundAddress[],
): Promise<void> {
  // With one address, sites do not follow the operator's.
  if (address !== null) return
  const fits = (): boolean => {
    const sockets = socketsOfSites(link).filter(({ isUdp }) => !isUdp)
    return [http, https]
      .filter(port => sockets.some(socket => socket.port === port))
      .every(port => singleAddresses(sockets, port) === singleAddresses(listens, port))
  }
  await untilCompiled(fits)
}

/** Waits for a limited time until the compiler's newest generation fits the installed files. */
export async function untilCompiled(fits: () => boolean): Promise<void> {
  const deadline = performance.now() + WAIT_MS
  while (!fits() && performance.now() < deadline) await sleep(POLL_MS)
}

function socketsOfSites(link: string): readonly BoundAddress[] {
  const read = (): Description => JSON.parse(readFileSync(join(link, 'generation.json'), 'utf8'))
  return parsedOrNull(read)?.sites?.sockets ?? []
}

function singleAddresses(sockets: readonly BoundAddress[], port: number): string {
  const single = sockets.filter(socket => socket.port === port && !isWildcard(socket.address))
  return [...new Set(single.map(({ address }) => address))].sort().join()
}
