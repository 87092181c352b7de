/**
 * Edge reads must show every write that their nginx has acknowledged. nginx therefore runs a script for each write, which
 * notes its log index. In a flood of writes the agent notes the index instead, once for a batch, in a file:
 *
 * 1. Its next batch for nginx's copy has `noted`. nginx confirms that its edge reads look at the file from now on.
 * 2. The agent writes the index to the file before each response, and adds `X-Raft-Noted`. nginx then skips the script.
 * 3. When the flood is over and the copy has reached that index, batches lose `noted`, and the file is deleted.
 *
 * What must never happen: a response has the header, and a later edge read misses its index. So whatever fails, the header is
 * left out. If the agent dies, nginx goes on reading the file. njs/src/edge-reads/noted-file.ts is its side.
 */

import { closeSync, fchmodSync, openSync, rmSync, writeSync } from 'node:fs'

export const NOTED_HEADER = 'X-Raft-Noted'

const WINDOW_MS = 250
/** So many writes in a window are a flood. Edge reads then mostly wait for a write anyway, so the file costs them little. */
const FLOOD_WRITES = 50

export class AcknowledgedWrites {
  readonly #file: string
  readonly #applied: () => number
  /** `inherited`: an earlier agent may have left a file that nginx still needs */
  #descriptor: number | 'inherited' | 'none' = 'inherited'
  #isConfirmed = false
  #isFlood = false
  #windowStart = 0
  #writes = 0
  /** the highest index that was announced, that the file has, and that nginx's copy has */
  #expected = 0
  #noted = 0
  #copied = 0

  /** @param applied index of the last entry that this node has applied */
  constructor(file: string, applied: () => number) {
    this.#file = file
    this.#applied = applied
  }

  /** Announces a response that follows in this tick, so that one write to the file serves them all. */
  expect(index: number): void {
    this.#expected = Math.max(this.#expected, index)
  }

  /** To be called before nginx gets the response to a write. @returns whether the response may have `NOTED_HEADER` */
  note(index: number): boolean {
    this.#writes++
    if (!this.#isConfirmed || !this.#isFlood) return false
    return index <= this.#noted || this.#write(Math.max(index, this.#expected, this.#applied()))
  }

  /** Calls `note` for a response of this agent, and adds the header. */
  mark({ status, headers }: { status: number; headers: Record<string, string> }): void {
    const index = Number(headers['X-Raft-Index'])
    if (status === 200 && index > 0 && this.note(index)) headers[NOTED_HEADER] = '1'
  }

  /** The value of `noted` for the next batch. @param now monotonic ms */
  needsFile(now: number): boolean {
    const elapsedMs = now - this.#windowStart
    if (elapsedMs >= WINDOW_MS) {
      this.#isFlood = this.#writes >= (FLOOD_WRITES * elapsedMs) / WINDOW_MS
      this.#windowStart = now
      this.#writes = 0
      if (this.#isFlood && this.#descriptor === 'none') this.#create()
    }
    return typeof this.#descriptor === 'number' && (this.#isFlood || this.#copied < this.#noted)
  }

  /**
   * @param wasNeeded the batch had `noted`
   * @param result null unless nginx has accepted the batch
   */
  onResponse(wasNeeded: boolean, result: { index: number; noted?: boolean } | null): void {
    this.#isConfirmed = wasNeeded && result?.noted === true
    if (result === null) return
    this.#copied = result.index
    if (!wasNeeded && this.#descriptor !== 'none') this.#remove()
  }

  #create(): void {
    try {
      this.#descriptor = openSync(this.#file, 'wx')
      // nginx's workers are another user.
      fchmodSync(this.#descriptor, 0o644)
      this.#write(this.#noted)
    } catch {
      // nginx goes on running its script.
    }
  }

  /** The index stands twice, so that nginx recognises a read that overlaps this write. */
  #write(index: number): boolean {
    if (typeof this.#descriptor !== 'number') return false
    const text = `${index} ${index}\n`
    try {
      if (writeSync(this.#descriptor, text, 0) < text.length) return false
    } catch {
      return false
    }
    this.#noted = index
    return true
  }

  #remove(): void {
    const descriptor = this.#descriptor
    this.#descriptor = 'none'
    try {
      if (typeof descriptor === 'number') closeSync(descriptor)
      rmSync(this.#file, { force: true })
    } catch {
      // `#create` fails then too.
    }
  }
}
