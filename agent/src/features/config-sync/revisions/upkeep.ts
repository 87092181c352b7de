/** The background work of config sync. While no key changes, it neither reads nor writes. */

import { messageOf } from '../../../lib/error-message.ts'
import type { Logger } from '../../../lib/logger.ts'
import type { ChangeFeed } from '../../../machine/kv/change-feed.ts'
import { onBeat } from '../../../os/beat.ts'
import { cachedUntilChange } from '../../../platform/records.ts'
import type { Revisions } from './revisions.ts'
import type { RevisionNode } from './store.ts'

/** Plain writes within this time become one revision. */
const INTERVAL_MS = 500

export interface UpkeepOptions {
  readonly revisions: Revisions
  readonly node: RevisionNode
  readonly feed: ChangeFeed
  readonly log: Logger
}

export class RevisionUpkeep {
  readonly #options: UpkeepOptions
  readonly #readChanges: () => Promise<void>
  /** Number of changes of configuration keys so far. */
  #writes = 0
  #recordedWrites = -1
  #trialIndex = 0

  constructor(options: UpkeepOptions) {
    this.#options = options
    this.#readChanges = cachedUntilChange(options.feed, () => this.#readTrial())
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
    const stopSteps = onBeat(INTERVAL_MS, () => void step())
    for (const stop of [stopSteps, stopListening]) signal.addEventListener('abort', stop)
  }

  async #step(): Promise<void> {
    const { revisions, node } = this.#options
    const { role, ready } = node.status()
    if (ready) await this.#readChanges()
    if (role !== 'leader' || !ready) return
    const writes = this.#writes
    if (writes !== this.#recordedWrites) await revisions.record()
    this.#recordedWrites = writes
  }

  async #readTrial(): Promise<void> {
    const { revisions, node } = this.#options
    const trialIndex = await revisions.store.trialIndex(node.status().id)
    if (trialIndex !== this.#trialIndex) for (const listener of revisions.trialListeners) listener()
    this.#trialIndex = trialIndex
  }
}
