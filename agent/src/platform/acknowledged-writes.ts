/**
 * Memory reads must show every write that their nginx has acknowledged. nginx therefore runs a script for each write, which
 * notes its log index. In a flood of writes the agent notes the index instead, once for a batch, in a file:
 *
 * 1. Its batches for nginx's copy have `noted`. nginx confirms that its memory reads look at the file from now on.
 * 2. It waits for `NOTICE_MS`. An nginx that gets no batches, as in a binary upgrade, reads the file once its copy is that old.
 * 3. The agent writes the index to the file before each response, and adds `X-Raft-Noted`. nginx then skips the script.
 * 4. When the flood is over and the copy has reached that index, batches no longer set `noted`. The file outlives the agent.
 *
 * What must never happen: a response has the header, and a later memory read misses its index. So whatever fails, the header is
 * left out. njs/src/memory-reads/noted-file.ts is nginx's side.
 */

import { closeSync, constants, fchmodSync, openSync, readFileSync, writeSync } from 'node:fs'
import { parsedOrNull } from '../lib/pure/parsed-or-null.ts'
import type { NodeStatus, ReadOutcome } from '../store/api/node-api.ts'

export const NOTED_HEADER = 'X-Raft-Noted'
/** The same as in njs/src/memory-reads/shared-dict.ts. */
export const NOTICE_MS = 2_000

const WINDOW_MS = 500
/** So many writes in a window are a flood. Memory reads then mostly wait for a write anyway, so the file costs them little. */
const FLOOD_WRITES = 100
const BARRIER_MS = 5_000
const DIGITS = 15

interface Node {
  status(): Pick<NodeStatus, 'appliedIndex'>
  readBarrier(timeoutMs: number): Promise<ReadOutcome>
}

export class AcknowledgedWrites {
  readonly #file: string
  readonly #node: Node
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
  /** the highest index noted during the read barrier of `#dropLostIndex`; null: no barrier is pending */
  #sinceAsked: number | null = null

  constructor(file: string, node: Node) {
    this.#file = file
    this.#node = node
    // An earlier agent may have left the file.
    this.#noted = Number.parseInt(parsedOrNull(() => readFileSync(file, 'utf8')) ?? '', 10) || 0
  }

  /** Announces a response that follows in this tick, so that one write to the file serves them all. */
  expect(index: number): void {
    this.#expected = Math.max(this.#expected, index)
  }

  /** To be called before nginx gets the response to a write. @returns whether the response may have `NOTED_HEADER` */
  note(index: number): boolean {
    this.#writes++
    if (!this.#isConfirmed || !this.#isFlood || !this.#isNoticeOver) return false
    if (this.#sinceAsked !== null) this.#sinceAsked = Math.max(this.#sinceAsked, index)
    if (index <= this.#noted) return true
    return this.#write(Math.max(index, this.#expected, this.#node.status().appliedIndex))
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
      void this.#dropLostIndex()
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

  /** After a takeover or a restore the log may end before the noted index. Memory reads would wait for it in vain. */
  async #dropLostIndex(): Promise<void> {
    if (this.#sinceAsked !== null || this.#noted <= this.#node.status().appliedIndex) return
    this.#sinceAsked = 0
    const outcome = await this.#node.readBarrier(BARRIER_MS)
    const highest =
      outcome.kind === 'ready' ? Math.max(outcome.index, this.#sinceAsked) : this.#noted
    this.#sinceAsked = null
    if (highest >= this.#noted) return
    this.#expected = 0
    if (this.#open()) this.#write(highest)
  }

  /** Reopens the file, which may have been deleted. */
  #open(): boolean {
    const { O_WRONLY, O_CREAT, O_NOFOLLOW } = constants
    try {
      const former = this.#descriptor
      this.#descriptor = openSync(this.#file, O_WRONLY | O_CREAT | O_NOFOLLOW)
      if (former !== null) closeSync(former)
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
    const digits = String(index).padStart(DIGITS, '0')
    const text = `${digits} ${digits}\n`
    try {
      if (writeSync(this.#descriptor, text, 0) < text.length) return false
    } catch {
      return false
    }
    this.#noted = index
    return true
  }
}
