/** The visitors of `scripts/bench edges`. */

import { setTimeout as pause } from 'node:timers/promises'
import type { NodePlace } from '../../lib/layout.ts'
import { succeeds } from '../client.ts'
import { type Fleet, siteName } from './fleet.ts'

const VISIT_GAP_MS = 100
const VISIT_MS = 10_000

/** Requests sites at every whole host, until the returned function is called. */
export function visit({ place, options }: Fleet): () => Promise<void> {
  let isOver = false
  const visitor = async ({ sitePorts }: NodePlace): Promise<void> => {
    for (let turn = 0; !isOver; turn++) {
      const call = { path: '/', headers: { host: siteName(turn % options.sites) } }
      await succeeds(sitePorts?.http ?? 0, call, AbortSignal.timeout(VISIT_MS))
      await pause(VISIT_GAP_MS)
    }
  }
  const visitors = place.edges.map(visitor)
  return async () => {
    isOver = true
    await Promise.all(visitors)
  }
}
