/** The body of a watched query. While its client reads nothing, it keeps only the newest result. */
import { Readable } from 'node:stream'
import { type Holder, type Share, Shares } from '../../admission/shares.ts'
import { COMMENT, retryField } from './event-source.ts'

/** The memory for the results of all state machines that clients have not read yet. */
const UNREAD_BYTES_MAX = 128 * 1024 * 1024
const unread = new Shares(UNREAD_BYTES_MAX)
/**
 * A watcher that must make room for another caller is told to wait `RETRY_FACTOR` times the usual delay. Its stream is
 * destroyed after `MS`.
 */
const DISMISSAL = { RETRY_FACTOR: 20, MS: 1_000 }

/**
 * A result as a server-sent event, which many streams may share. Its memory is charged to one of them, the *payer*, and passes
 * to the next when that one is done.
 */
export class ResultEvent {
  readonly bytes: Buffer
  readonly #streams = new Set<ResultStream>()
  #payer: ResultStream | undefined
  #share: Share | null = null

  /**
   * @param body one line of JSON with its end, one character for each byte
   * @param index of a log entry; a node that has applied it has no older state
   */
  constructor(body: string, index: number, fields = '') {
    this.bytes = Buffer.from(`${fields}id: ${index}\ndata: ${body}\n`, 'latin1')
  }

  /** Keeps the event for this stream. @returns false if there is no memory for it */
  hold(stream: ResultStream): boolean {
    if (this.#share === null) this.#charge(stream)
    if (this.#share === null) return false
    this.#streams.add(stream)
    return true
  }

  release(stream: ResultStream): void {
    this.#streams.delete(stream)
    if (stream === this.#payer) this.#charge(this.#streams.values().next().value)
  }

  #charge(payer: ResultStream | undefined): void {
    this.#share?.release()
    this.#payer = payer
    this.#share = payer ? unread.take(payer.holder, this.bytes.length) : null
    this.#share?.onLoss(() => payer?.destroy())
  }
}

export class ResultStream extends Readable {
  readonly holder: Holder
  /** The event that is on its way to the client. */
  #sent: ResultEvent | null = null
  #newest: ResultEvent | null = null
  #isWanted = false
  #hasEnded = false
  #lastField: string | null = null

  constructor(holder: Holder) {
    super({ highWaterMark: 0 })
    this.holder = holder
  }

  send(event: ResultEvent): void {
    if (this.#hasEnded) return
    this.#newest?.release(this)
    this.#newest = event.hold(this) ? event : null
    if (this.#newest === null) this.end()
    else if (this.#isWanted) this._read()
  }

  comment(): void {
    if (!this.#isWanted) return
    this.#isWanted = false
    this.push(COMMENT)
  }

  end(lastField: string | null = null): void {
    if (this.#hasEnded) return
    this.#lastField = lastField
    this.#hasEnded = true
    if (this.#isWanted) this._read()
  }

  override _read(): void {
    this.#sent?.release(this)
    this.#sent = this.#newest
    this.#newest = null
    this.#isWanted = this.#sent === null && !this.#hasEnded
    if (this.#sent !== null) this.push(this.#sent.bytes)
    else if (this.#hasEnded) {
      const field = this.#lastField
      this.#lastField = null
      this.push(field && `${field}\n`)
    }
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.#hasEnded = true
    this.#isWanted = false
    this.#sent?.release(this)
    this.#newest?.release(this)
    done(error)
  }
}

/**
 * Ends a stream to make room for another caller. A watcher's stream ends normally. Any other is cut, so that its client sees
 * that the body is incomplete.
 */
export function dismiss(stream: Readable): void {
  if (stream instanceof ResultStream) {
    stream.end(retryField(DISMISSAL.RETRY_FACTOR))
    setTimeout(() => stream.destroy(), DISMISSAL.MS).unref()
  } else stream.destroy()
}
