/** The directories below `modules/` in the data directory: one for each database, upload, export and dry run, named by its id. */
import { readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { temporaryDirectory } from '../../../../../shared/os/temporary-directory.ts'
import type { ChangeFeed } from '../../../../engines/kv/change-feed.ts'
import type { Agent } from '../../../feature.ts'
import type { Place } from '../../shared/database-protocol.ts'
import { newId } from '../records.ts'

/** An upload or export is deleted if its client is silent for so long. */
const TRANSFER_IDLE_MS = 10 * 60_000
/** Any other name is not ours. */
const ID = /^[0-9a-f]{32}$/

/** `work`: the agent itself uses it, for any time. */
type Use = 'upload' | 'export' | 'work'

export class Directories {
  readonly #agent: Pick<Agent, 'config' | 'clock'>
  readonly #feed: Pick<ChangeFeed, 'resets'>
  readonly #run = newId()
  /** The directories that no stored database has. */
  readonly #reserved = new Map<string, { readonly use: Use; readonly until: number }>()
  /** A node without a data directory makes one when it is needed. */
  #root: string | null
  #databases: readonly string[] = []
  #mayHaveUnused = true

  constructor(agent: Pick<Agent, 'config' | 'clock'>, feed: Pick<ChangeFeed, 'resets'>) {
    this.#agent = agent
    this.#feed = feed
    this.#root = agent.config.inMemory ? null : join(agent.config.raftDir, 'modules')
  }

  placeOf(id: string): Place {
    this.#root ??= temporaryDirectory()
    // With the id, a position that was copied from another directory is not trusted.
    return { directory: `${this.#root}/${id}`, epoch: `${this.#run}-${this.#feed.resets}-${id}` }
  }

  /** Also renews a reservation. */
  reserve(use: Use, id: string = newId()): string {
    const until =
      use === 'work' ? Number.POSITIVE_INFINITY : this.#agent.clock.now() + TRANSFER_IDLE_MS
    this.#reserved.set(id, { use, until })
    return id
  }

  useOf(id: string): Use | null {
    return this.#reserved.get(id)?.use ?? null
  }

  release(id: string): void {
    this.#reserved.delete(id)
    this.#mayHaveUnused = true
  }

  /** Deletes all that are not reserved, except for these. Call it regularly. */
  keep(databases: readonly string[]): void {
    for (const [id, { until }] of this.#reserved)
      if (this.#agent.clock.now() > until) this.release(id)
    this.#mayHaveUnused ||= this.#databases.some(id => !databases.includes(id))
    this.#databases = databases
    if (!this.#mayHaveUnused || this.#root === null) return
    this.#mayHaveUnused = false
    // The next change tries again.
    this.#deleteUnused(this.#root, [...databases, ...this.#reserved.keys()]).catch(() => {})
  }

  async #deleteUnused(root: string, used: readonly string[]): Promise<void> {
    for (const id of await readdir(root)) {
      const isUsed = used.includes(id) || this.#databases.includes(id) || this.#reserved.has(id)
      if (ID.test(id) && !isUsed)
        await rm(join(root, id), { recursive: true, force: true, maxRetries: 3 })
    }
  }
}
