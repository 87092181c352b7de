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
import { messageOf } from '../../../lib/pure/error-message.ts'
import type { Logger } from '../../../lib/pure/logger.ts'
import { cachedUntilChange } from '../../../platform/records.ts'
import type { StoreFeed } from '../../../server/site-manager/interface.ts'
import type { Revisions } from './revisions.ts'
import type { RevisionNode } from './store.ts'

/** Plain writes within this time become one revision. */
const INTERVAL_MS = 500

export interface UpkeepOptions {
  readonly revisions: Revisions
  readonly node: RevisionNode
  /** Announces the changes of keys that this node applies. */
  readonly feed: StoreFeed
  readonly log: Logger
}

export class RevisionUpkeep {
  readonly #options: UpkeepOptions
  readonly #readTrialIfChanged: () => Promise<void>
  /** Number of changes of configuration keys so far. */
  #writes = 0
  /** The value of `#writes` when the last revision was recorded. -1 forces a first check. */
  #recordedWrites = -1
  /** The log index at which this node's last trial push began or ended. */
  #trialIndex = 0

  constructor(options: UpkeepOptions) {
    this.#options = options
    // The trial push is stored in a hidden key, so it is read again only after a hidden key has
    // changed.
    this.#readTrialIfChanged = cachedUntilChange(options.feed, () => this.#readTrial())
  }

  run(signal: AbortSignal): void {
    const { revisions, feed, log } = this.#options
    const bytes = Buffer.from(revisions.prefix)
    const stopListening = feed.listen({ kind: 'prefix', bytes }, index => {
      revisions.noteWrite(index)
      this.#writes++
    })

    let lastError = ''
    let isBusy = false
    const step = async (): Promise<void> => {
      if (isBusy || signal.aborted) return
      isBusy = true
      const error = await this.#step().then(() => '', messageOf)
      if (error !== '' && error !== lastError && !signal.aborted) {
        log.warn(
          { error },
          "cannot update the revisions of nginx's configuration, so their history may omit recent changes; the agent keeps trying",
        )
      }
      lastError = error
      isBusy = false
    }

    // `onBeat` calls the function at this interval.
    const stopSteps = onBeat(INTERVAL_MS, () => void step())
    for (const stop of [stopSteps, stopListening]) signal.addEventListener('abort', stop)
  }

  async #step(): Promise<void> {
    const { revisions, node } = this.#options
    const { role, ready } = node.status()
    if (ready) await this.#readTrialIfChanged()
    if (role !== 'leader' || !ready) return
    const writes = this.#writes
    if (writes !== this.#recordedWrites) await revisions.recordPlainWrites()
    this.#recordedWrites = writes
  }

  /** Notifies the listeners if this node's trial push has begun or ended. */
  async #readTrial(): Promise<void> {
    const { revisions, node } = this.#options
    const trialIndex = await revisions.store.trialIndex(node.status().id)
    if (trialIndex !== this.#trialIndex) for (const listener of revisions.trialListeners) listener()
    this.#trialIndex = trialIndex
  }
}
