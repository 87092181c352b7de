/**
 * Starts the feature behind `kv log`, `kv rollback` and `--at`: the routes of `/v1/versions`, and a
 * timer on which the leader removes versions that are too old. The state machine itself keeps the
 * versions of keys (`engines/kv/versions`).
 */

import { messageOf } from '../../lib/pure/error-message.ts'
import { untilStopping } from '../../platform/feature.ts'
import { execute, query } from '../../platform/records.ts'
import type { Agent, Feature } from '../../server/feature.ts'
import { VERSION_ROUTES } from './routes.ts'

const TRIM_EVERY_MS = 5_000

export const KEY_VERSIONS: Feature<object> = {
  routes: VERSION_ROUTES,
  start(agent) {
    const { engine, clock, logger } = agent
    if (engine.kind !== 'keys') return null

    let isBusy = false
    const tick = async (): Promise<void> => {
      if (isBusy) return
      isBusy = true
      await trimOldVersions(agent).catch(error =>
        logger.warn(
          {},
          `cannot remove old versions of keys: ${messageOf(error)}; the agent will try again`,
        ),
      )
      isBusy = false
    }

    untilStopping(
      agent,
      clock.every(TRIM_EVERY_MS, () => void tick()),
    )
    return {}
  },
}

/**
 * Removes old versions. Each write already removes the old versions of its own prefix. This
 * function covers the prefixes that get no writes, and those whose versions were turned off.
 */
async function trimOldVersions({ node, clock, stopping }: Agent): Promise<void> {
  const nowMs = clock.clusterMs()
  for (;;) {
    const { role, ready } = node.status()
    if (role !== 'leader' || !ready || stopping.aborted) return
    const { prefixes } = await query(node, { kind: 'versioned-prefixes' })
    const due = prefixes.find(({ trimDueMs }) => trimDueMs !== null && trimDueMs <= nowMs)

    // If the clock was set back, a trim might remove nothing, and the loop would not end.
    if (due === undefined || clock.clusterMs() < nowMs) return
    await execute(node, { kind: 'trim-versions', prefix: due.prefix })
  }
}
