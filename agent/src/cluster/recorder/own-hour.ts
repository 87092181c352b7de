/**
 * Keeps this member's part of the page's charts: its request counts of the last hour, in "steps" of
 * 10 seconds, and its "marks" for elections and restarts. A `Recording` is a list of steps and a
 * list of marks. recorder.ts adds to both lists.
 *
 * A file of JSON lines carries the data over a restart or a crash. The file is only a convenience:
 * it is never synced, and errors and damaged lines are ignored.
 */
import { type FileHandle, open, readFile, rm } from 'node:fs/promises'
import { finishInTurns } from '../../lib/os/turns.ts'
import type { Work } from '../../lib/pure/work.ts'
import {
  HOUR_MS,
  type Recording,
  recording,
  STEP_MS,
  stepsOfLastHour,
} from '../../types/recording.ts'

/**
 * This many marks are kept, even if they are older than an hour. After a restart, a member records
 * the current leader as a new election. The older mark of the same term then shows when that
 * election really took place.
 */
const MARKS_MAX = 100
/** After this many lines, the file is rewritten without the old steps. */
const LINES_MAX = HOUR_MS / STEP_MS
/**
 * The cost of parsing one line of the file. `#load` yields this cost, which tells `finishInTurns`
 * when to let other work run.
 */
const LINE_COST = 16

export class LastHourStore {
  recording: Recording = { steps: [], marks: [] }
  /** Resolves when the file has been read and all additions are done. */
  settled: Promise<void> = Promise.resolve()
  readonly #path: string | null
  #file: FileHandle | null = null
  #lines = 0

  /** @param path the file, or null to keep the data only in memory */
  constructor(path: string | null) {
    this.#path = path
    if (path !== null)
      this.#enqueue(async () => finishInTurns(this.#load(await readFile(path, 'utf8'))))
  }

  add(added: Recording): void {
    this.#enqueue(async () => {
      this.#merge(added)
      if (this.#file !== null && ++this.#lines < LINES_MAX)
        await this.#file.appendFile(lineOf(added))
      else if (this.#path !== null) await this.#rewrite(this.#path)
    })
  }

  close(): Promise<void> {
    this.#enqueue(async () => this.#file?.close())
    return this.settled
  }

  /** Runs the tasks one after the other, and ignores their errors. */
  #enqueue(task: () => Promise<void>): void {
    this.settled = this.settled.then(task).catch(() => {})
  }

  #merge({ steps, marks }: Recording): void {
    this.recording = {
      steps: stepsOfLastHour([...this.recording.steps, ...steps], Date.now()),
      marks: [...this.recording.marks, ...marks].slice(-MARKS_MAX),
    }
  }

  *#load(text: string): Work<void> {
    for (const line of text.split('\n')) {
      yield LINE_COST
      try {
        if (line !== '') this.#merge(recording.parse(JSON.parse(line)))
      } catch {
        // A crash or a full disk has truncated this line.
      }
    }
  }

  async #rewrite(path: string): Promise<void> {
    await this.#file?.close()
    this.#file = null
    this.#lines = 0
    await rm(path, { force: true })
    // Another user may have put a symbolic link at this path. With the flag `x`, `open` fails
    // instead of following the link.
    this.#file = await open(path, 'ax', 0o600)

    const { steps, marks } = this.recording
    const parts = [{ steps: [], marks }, ...steps.map(step => ({ steps: [step], marks: [] }))]
    await this.#file.appendFile(parts.map(lineOf).join(''))
  }
}

function lineOf(part: Recording): string {
  return `${JSON.stringify(part)}\n`
}
