/**
 * Edge reads must show every write that their nginx has acknowledged. nginx therefore runs a script for each write, which
 * notes its log index. In a flood of writes the agent notes the index instead, once for a batch, in a file:
 *
 * 1. Its batches for nginx's copy have `noted`. nginx confirms that its edge reads look at the file from now on.
 * 2. It waits for `NOTICE_MS`. An nginx that gets no batches, as in a binary upgrade, then has so old a copy that it looks too.
 * 3. The agent writes the index to the file before each response, and adds `X-Raft-Noted`. nginx then skips the script.
 * 4. When the flood is over and the copy has reached that index, batches lose `noted`. The file stays, also for the next agent.
 *
 * What must never happen: a response has the header, and a later edge read misses its index. So whatever fails, the header is
 * left out. njs/src/edge-reads/noted-file.ts is nginx's side.
 */

import { constants, fchmodSync, openSync, readFileSync, rmSync, writeSync } from 'node:fs'

export const NOTED_HEADER = 'X-Raft-Noted'
/** The same as in njs/src/edge-reads/shared-dict.ts. */
export const NOTICE_MS = 2_000

const WINDOW_MS = 500
/** So many writes in a window are a flood. Edge reads then mostly wait for a write anyway, so the file costs them little. */
const FLOOD_WRITES = 100

export class AcknowledgedWrites {
  readonly #file: string
  readonly #history: string
  readonly #applied: () => number
  #descriptor: number | null = null
  #isConfirmed = false
  #isFlood = false
  #windowStart = 0
  #writes = 0
  /** since when all batches have `noted`, monotonic ms */
  #neededSince: number | null = null
  #isNoticeOver = false
  /** the highest index that was announced, and the one that the file has */
  #expected = 0
  #noted: number

  /**
   * @param history changes when indexes no longer mean the same entries
   * @param applied index of the last entry that this node has applied
   */
  constructor(file: string, history: string, applied: () => number) {
    this.#file = file
    this.#history = encodeURIComponent(history)
    this.#applied = applied
    this.#noted = this.#inherit()
  }

  /** Announces a response that follows in this tick, so that one write to the file serves them all. */
  expect(index: number): void {
    this.#expected = Math.max(this.#expected, index)
  }

  /** To be called before nginx gets the response to a write. @returns whether the response may have `NOTED_HEADER` */
  note(index: number): boolean {
    this.#writes++
    if (!this.#isConfirmed || !this.#isFlood || !this.#isNoticeOver) return false
    return index <= this.#noted || this.#write(Math.max(index, this.#expected, this.#applied()))
  }

  /** Calls `note` for a response of this agent, and adds the header. */
  mark({ status, headers }: { status: number; headers: Record<string, string> }): void {
    const index = Number(headers['X-Raft-Index'])
    if (status === 200 && index > 0 && this.note(index)) headers[NOTED_HEADER] = '1'
  }

  /**
   * The value of `noted` for the next batch.
   * @param now monotonic ms
   * @param from the index of a copy that accepts this batch
   */
  needsFile(now: number, from: number): boolean {
    const elapsedMs = now - this.#windowStart
    if (elapsedMs >= WINDOW_MS) {
      this.#isFlood = this.#writes >= (FLOOD_WRITES * elapsedMs) / WINDOW_MS && this.#open()
      this.#windowStart = now
      this.#writes = 0
    }
    const isNeeded = this.#isFlood || from < this.#noted
    this.#neededSince = isNeeded ? (this.#neededSince ?? now) : null
    this.#isNoticeOver = now - (this.#neededSince ?? now) > NOTICE_MS
    return isNeeded
  }

  /** @param readsFile nginx has accepted the batch, and has confirmed its `noted` */
  onResponse(readsFile: boolean): void {
    this.#isConfirmed = readsFile
  }

  /** The index that an earlier agent has left. One of another history might never be reached, so its file is deleted. */
  #inherit(): number {
    try {
      const [, index, history] = /^(\d+) \1 (\S*)\n$/.exec(readFileSync(this.#file, 'utf8')) ?? []
      if (history === this.#history) return Number(index)
      rmSync(this.#file)
    } catch {
      // There was no flood yet.
    }
    return 0
  }

  #open(): boolean {
    const { O_WRONLY, O_CREAT, O_NOFOLLOW } = constants
    try {
      this.#descriptor ??= openSync(this.#file, O_WRONLY | O_CREAT | O_NOFOLLOW)
      // nginx's workers are another user.
      fchmodSync(this.#descriptor, 0o644)
      return this.#write(this.#noted)
    } catch {
      return false
    }
  }

  /** The index stands twice, so that nginx recognises a read that overlaps this write. */
  #write(index: number): boolean {
    if (this.#descriptor === null) return false
    const text = `${index} ${index} ${this.#history}\n`
    try {
      if (writeSync(this.#descriptor, text, 0) < text.length) return false
    } catch {
      return false
    }
    this.#noted = index
    return true
  }
}
