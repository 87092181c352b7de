/**
 * The directories below `modules/` in the data directory. That folder has its name from earlier releases, where a state machine was
 * called a module:
 *
 *     of-NAME/        the "home" of a state machine, which is all that its processes see
 *     of-NAME/ID/     a database, a dry run, or an export that is being made
 *     of-NAME/tmp/    the machine's `TMPDIR`
 *     ID/             an upload, a finished export, a database that has not yet moved into its home, or the home of code whose name is not known yet
 *
 * A machine can put a link in the place of anything in its home, at any moment. So the agent uses no path that leads through
 * an entry of a home. It first moves that entry to the top, where the machine cannot replace it.
 */
import { constants } from 'node:fs'
import { chmod, lstat, mkdir, open, opendir, rename, rmdir, unlink } from 'node:fs/promises'
import { join } from 'node:path'
import { codeOf } from '../../../lib/os/files.ts'
import { temporaryDirectory } from '../../../lib/os/temporary-directory.ts'
import type { Agent } from '../../../server/feature.ts'
import type { ChangeFeed } from '../../../store/engines/kv/change-feed.ts'
import type { Place } from '../../shared/protocol.ts'
import { newId } from '../records.ts'

/** An upload or export is deleted if its client is silent for so long. */
const TRANSFER_IDLE_MS = 10 * 60_000
/** Any other name is not ours. */
const ID = /^[0-9a-f]{32}$/
const HOME_PREFIX = 'of-'
const TMP = 'tmp'

/** `work` means that the agent itself uses the directory. Such a reservation does not expire. */
type Use = 'upload' | 'export' | 'work'

interface Reservation {
  readonly use: Use
  readonly until: number
  /** The name of the machine to which an export or an upload belongs. */
  readonly machine: string | undefined
}

export class Directories {
  readonly #agent: Pick<Agent, 'config' | 'clock'>
  readonly #feed: Pick<ChangeFeed, 'resets'>
  readonly #run = newId()
  /** The ids of the directories that are in use, but belong to no stored database. */
  readonly #reserved = new Map<string, Reservation>()
  /** A node without a data directory makes one when it is needed. */
  #root: string | null
  /** The names of the homes, and the ids of the stored databases. */
  #kept = new Set<string>()
  /** Maps each home to the deletion of the temporary files that an earlier run of the agent has left. */
  readonly #emptied = new Map<string, Promise<void>>()
  #isDeleting = false
  #mayHaveUnused = true

  constructor(agent: Pick<Agent, 'config' | 'clock'>, feed: Pick<ChangeFeed, 'resets'>) {
    this.#agent = agent
    this.#feed = feed
    this.#root = agent.config.inMemory ? null : join(agent.config.raftDir, 'modules')
  }

  /** The path of an entry of `modules/`. */
  pathOf(entry: string): string {
    this.#root ??= temporaryDirectory()
    return `${this.#root}/${entry}`
  }

  placeOf(name: string, id: string): Place {
    const directory = `${this.pathOf(homeOf(name))}/${id}`
    // With the id, a position that was copied from another directory is not trusted.
    return { directory, epoch: `${this.#run}-${this.#feed.resets}-${id}` }
  }

  /** @param database its directory is moved there, if it is still at the top, where 1.6.0 kept it. @returns the path of the home */
  async makeHome(name: string, database?: string): Promise<string> {
    const home = this.pathOf(homeOf(name))
    this.#kept.add(homeOf(name))
    await mkdir(home, { recursive: true, mode: 0o700 })
    await chmod(home, 0o700)
    if (database !== undefined)
      await this.moveIn(name, database).catch(() => this.#delete(this.pathOf(database)))
    if (!this.#emptied.has(home)) this.#emptied.set(home, this.#discard(tmpOf(home)))
    await this.#emptied.get(home)
    // A machine can run without it, and may have put anything in its place.
    await mkdir(tmpOf(home), { mode: 0o700 }).catch(() => {})
    return home
  }

  /** @param id reserved for `work`. @returns the path of a home that belongs to no machine */
  async makeNamelessHome(id: string): Promise<string> {
    await mkdir(tmpOf(this.pathOf(id)), { recursive: true, mode: 0o700 })
    return this.pathOf(id)
  }

  moveIn(name: string, id: string): Promise<void> {
    return rename(this.pathOf(id), this.placeOf(name, id).directory)
  }

  /** The machine may still have the directory open, and so change its entries. */
  async moveOut(name: string, id: string): Promise<void> {
    await rename(this.placeOf(name, id).directory, this.pathOf(id))
    if (!(await lstat(this.pathOf(id))).isDirectory())
      throw new Error('the state machine has replaced the directory of the export')
  }

  /** Keeps a directory from being deleted, or renews its reservation. @returns its id */
  reserve(use: Use, id: string = newId(), machine?: string): string {
    const until =
      use === 'work' ? Number.POSITIVE_INFINITY : this.#agent.clock.now() + TRANSFER_IDLE_MS
    this.#reserved.set(id, { use, until, machine })
    return id
  }

  useOf(id: string): Use | null {
    return this.#reserved.get(id)?.use ?? null
  }

  machineOf(id: string): string | undefined {
    return this.#reserved.get(id)?.machine
  }

  release(id: string): void {
    this.#reserved.delete(id)
    // A deployment may have made the directory a stored database. The next call of `keep` decides whether it is deleted.
    this.#kept.add(id)
  }

  /** Deletes all directories that are not reserved, except for those of these machines and databases. Call it regularly. */
  keep(names: readonly string[], databases: readonly string[]): void {
    for (const [id, { until }] of this.#reserved)
      if (this.#agent.clock.now() > until) this.release(id)
    const kept = new Set([...names.map(homeOf), ...databases])
    this.#mayHaveUnused ||= [...this.#kept].some(entry => !kept.has(entry))
    this.#kept = kept
    if (!this.#mayHaveUnused || this.#root === null || this.#isDeleting) return
    this.#mayHaveUnused = false
    this.#isDeleting = true
    void this.#deleteUnused(this.#root).then(() => {
      this.#isDeleting = false
    })
  }

  /** Moves an entry of a home away at once. It is deleted later, like any unused directory. */
  async #discard(path: string): Promise<void> {
    await makeWritable(path)
    await rename(path, this.pathOf(newId())).catch(() => {})
    this.#mayHaveUnused = true
  }

  /** After a failure, the next change tries again. */
  async #deleteUnused(directory: string): Promise<void> {
    try {
      for await (const { name } of await opendir(directory)) {
        const path = join(directory, name)
        const isHome = directory === this.#root && name.startsWith(HOME_PREFIX)
        const isUsed = this.#kept.has(name) || this.#reserved.has(name)
        if (isHome && isUsed) await this.#deleteUnused(path)
        else if (!isUsed && (isHome || ID.test(name))) await this.#delete(path)
      }
    } catch {
      // The directory is missing, or its machine has closed it.
    }
  }

  /** Deletes as much as it can. `rm` of Node.js would follow a link that replaces a directory meanwhile. */
  async #delete(path: string): Promise<void> {
    const failure = await unlink(path).catch(codeOf)
    if (failure === undefined || failure === 'ENOENT') return
    const moved = this.pathOf(newId())
    await makeWritable(path)
    try {
      await rename(path, moved)
      if (!(await lstat(moved)).isDirectory()) return await unlink(moved)
      for await (const { name } of await opendir(moved)) await this.#delete(join(moved, name))
      await rmdir(moved)
    } catch {
      // What is left has the name of an unused directory, so the next change tries again.
    }
  }
}

/** A read-only directory, such as one from an archive, can be neither moved nor emptied. A link is not followed. */
async function makeWritable(path: string): Promise<void> {
  const { O_DIRECTORY, O_NOFOLLOW } = constants
  const directory = await open(path, O_DIRECTORY | O_NOFOLLOW).catch(() => null)
  await directory?.chmod(0o700).catch(() => {})
  await directory?.close()
}

export function tmpOf(home: string): string {
  return `${home}/${TMP}`
}

/** The name is escaped, because it comes from the machine's code. */
function homeOf(name: string): string {
  return HOME_PREFIX + encodeURIComponent(name)
}
