/**
 * Notices that files have changed, by looking at them again and again. `fs.watch` follows an inode, so it would lose a file
 * that an editor saves by rename, and a folder that a build deletes. It also misses changes on a container's mounts.
 */
import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'

const POLL_MS = 20
/** With many files, the pause is so many times as long as the look. */
const PAUSE_PER_LOOK = 20
/** A build deletes its old files first. It counts as finished when nothing has changed for so long. */
const BUILD_QUIET_MS = 300

/** The files at or below some paths, at one moment. */
export class FileStates {
  readonly #paths: readonly string[]
  readonly #states: Map<string, string>
  readonly #folders: Set<string>
  readonly #lookMs: number

  /** @param earlier the states of the files in its folders are taken over, without a look */
  constructor(paths: readonly string[], earlier: FileStates | null = null) {
    const startedAt = performance.now()
    this.#paths = paths
    this.#states = new Map(earlier ? earlier.#states : [])
    this.#folders = new Set(earlier ? earlier.#folders : [])
    for (const path of paths.filter(each => !this.#folders.has(each))) this.#add(path, true)
    this.#lookMs = earlier ? earlier.#lookMs : performance.now() - startedAt
  }

  equals(other: FileStates): boolean {
    return isDeepStrictEqual(this.#states, other.#states)
  }

  /**
   * Returns when a file has changed, when `isDue` holds, or when `signal` is aborted.
   * @returns true if a source has changed between two looks at large folders
   */
  async waitForChange(isDue: () => boolean, signal: AbortSignal): Promise<boolean> {
    let now: FileStates = this
    do {
      const pauseMs = PAUSE_PER_LOOK * Math.min(this.#lookMs, now.#lookMs)
      if (await this.#watchSources(pauseMs)) return true
      now = new FileStates(this.#paths)
    } while (now.equals(this) && !isDue() && !signal.aborted)
    let isBuilding = [...this.#states.keys()].some(path => !now.#states.has(path))
    while (isBuilding && !signal.aborted) {
      await pause(BUILD_QUIET_MS)
      const before = now
      now = new FileStates(this.#paths)
      isBuilding = !now.equals(before)
    }
    return false
  }

  /** Waits for this time, but returns true once a source has changed. So thousands of assets do not delay the answer to a save. */
  async #watchSources(ms: number): Promise<boolean> {
    const sources = this.#paths.filter(path => this.#states.has(path))
    const end = performance.now() + ms
    for (let lookMs = 0; ;) {
      await pause(Math.max(POLL_MS, PAUSE_PER_LOOK * lookMs))
      if (performance.now() >= end) return false
      const now = new FileStates(sources)
      if (sources.some(path => !now.#states.has(path))) return false
      if (sources.some(path => now.#states.get(path) !== this.#states.get(path))) return true
      lookMs = Math.min(now.#lookMs, ms / PAUSE_PER_LOOK)
    }
  }

  /** @param mayBeFolder false for a link in a folder, which may lead in a circle */
  #add(path: string, mayBeFolder: boolean): void {
    const found = parsedOrNull(() => statSync(path))
    if (found === null) return
    if (found.isDirectory()) this.#folders.add(path)
    if (!found.isDirectory()) this.#states.set(path, `${found.ino} ${found.size} ${found.ctimeMs}`)
    else if (mayBeFolder)
      for (const entry of parsedOrNull(() => readdirSync(path, { withFileTypes: true })) ?? [])
        this.#add(join(path, entry.name), entry.isDirectory())
  }
}
