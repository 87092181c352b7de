/** The body of a watched query. While its client reads nothing, it keeps only the newest result. */
import { Readable } from 'node:stream'
import { MemoryBudget } from '../../../../../../framework/http/memory-budget.ts'
import { COMMENT } from './keep-alive.ts'

/** For the results of all modules that clients have not read yet. */
const UNREAD_BYTES_MAX = 128 * 1024 * 1024
const unread = new MemoryBudget(UNREAD_BYTES_MAX)

/** A result as an event. Its memory counts once, however many streams have it. */
export class ResultEvent {
  readonly bytes: Buffer
  #holders = 0

  /**
   * @param body one line of JSON with its end, one character for each byte
   * @param index of a log entry; a node that has applied it has no older state
   */
  constructor(body: string, index: number, fields = '') {
    this.bytes = Buffer.from(`${fields}id: ${index}\ndata: ${body}\n`, 'latin1')
  }

  /** False if there is no memory for it. */
  hold(): boolean {
    if (this.#holders === 0 && !unread.reserve(this, this.bytes.length)) return false
    this.#holders++
    return true
  }

  release(): void {
    if (--this.#holders === 0) unread.release(this)
  }
}

export class ResultStream extends Readable {
  /** On its way to the client. */
  #sent: ResultEvent | null = null
  #newest: ResultEvent | null = null
  #isWanted = false
  #hasEnded = false

  constructor() {
    super({ highWaterMark: 0 })
  }

  send(event: ResultEvent): void {
    if (this.#hasEnded) return
    this.#newest?.release()
    this.#newest = event.hold() ? event : null
    if (this.#newest === null) this.end()
    else if (this.#isWanted) this._read()
  }

  comment(): void {
    if (!this.#isWanted) return
    this.#isWanted = false
    this.push(COMMENT)
  }

  end(): void {
    this.#hasEnded = true
    if (this.#isWanted) this._read()
  }

  override _read(): void {
    this.#sent?.release()
    this.#sent = this.#newest
    this.#newest = null
    this.#isWanted = this.#sent === null && !this.#hasEnded
    if (!this.#isWanted) this.push(this.#sent?.bytes ?? null)
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.#hasEnded = true
    this.#isWanted = false
    this.#sent?.release()
    this.#newest?.release()
    done(error)
  }
}
