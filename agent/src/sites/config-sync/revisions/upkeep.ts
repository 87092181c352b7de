/**
 * Does the background work of config sync in each agent. The configuration keys are the keys of the store that hold the
 * nginx files, and a revision is a numbered state of them. On the leader, this file makes revisions of plain writes,
 * which change those keys through `/v1/kv` instead of a push.
 *
 * On every node, it also watches for a trial push, a push that this node runs before all others. When a trial push
 * begins or ends, it wakes the blocking query of the companion, the process that installs the files. While no key
 * changes, this code neither reads nor writes the store.
 */

import { onBeat } from '../../../lib/os/beat.ts'
import { withoutOverlap } from '../../../lib/os/one-at-a-time.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { untilStopping } from '../../../platform/feature.ts'
import { cachedUntilChange } from '../../../platform/records.ts'
import type { StoreFeed } from '../../../server/site-manager/interface.ts'
import type { Agent } from '../../feature.ts'
import type { Revisions } from './revisions.ts'

/** Plain writes within this time become one revision. */
const INTERVAL_MS = 500

/** Runs until the agent stops. @param feed announces the changes of keys that this node applies */
export function startRevisionUpkeep(agent: Agent, revisions: Revisions, feed: StoreFeed): void {
  const { clientNode: node, logger, stopping } = agent
  let writes = 0
  /** The value of `writes` when the last revision was recorded. -1 forces a first check. */
  let recordedWrites = -1
  /** The log index at which this node's last trial push began or ended. */
  let trialIndex = 0
  let lastError = ''

  const bytes = Buffer.from(revisions.prefix)
  const stopListening = feed.listen({ kind: 'prefix', bytes }, index => {
    revisions.noteWrite(index)
    writes++
  })

  // The trial push is stored in a hidden key, so it is read again only after a hidden key has changed.
  const readTrialIfChanged = cachedUntilChange(feed, async () => {
    const index = await revisions.store.trialIndex(node.status().id)
    if (index !== trialIndex) for (const listener of revisions.trialListeners) listener()
    trialIndex = index
  })

  const step = async (): Promise<void> => {
    const { role, ready } = node.status()
    if (ready) await readTrialIfChanged()
    if (role !== 'leader' || !ready) return
    const seen = writes
    if (seen !== recordedWrites) await revisions.recordPlainWrites()
    recordedWrites = seen
  }

  const stepAndLog = async (): Promise<void> => {
    const error = await step().then(() => '', messageOf)
    const problem =
      "cannot update the revisions of nginx's configuration, so their history may omit recent changes; the agent keeps trying"
    if (error !== '' && error !== lastError && !stopping.aborted) logger.warn({ error }, problem)
    lastError = error
  }
  untilStopping(agent, onBeat(INTERVAL_MS, withoutOverlap(stepAndLog)), stopListening)
}
