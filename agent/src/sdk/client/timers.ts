/** Longer delays make `setTimeout` fire at once. */
const DELAY_MS_MAX = 2 ** 31 - 1

/** A signal that aborts with its parent, or when a time is over. `end` frees the timer and the parent's listener. */
export class Deadline {
  readonly #controller = new AbortController()
  readonly #parent: AbortSignal | undefined
  readonly #follow = (): void => this.end(this.#parent?.reason)
  #timer: ReturnType<typeof setTimeout> | undefined
  readonly signal: AbortSignal = this.#controller.signal

  constructor(parent?: AbortSignal) {
    this.#parent = parent
    if (parent?.aborted) this.#follow()
    else parent?.addEventListener('abort', this.#follow)
  }

  /** Replaces the time that is left. */
  set(ms: number, reason?: Error): this {
    this.suspend()
    if (this.signal.aborted) return this
    this.#timer = setTimeout(() => this.end(reason), Math.max(0, Math.min(ms, DELAY_MS_MAX)))
    return this
  }

  suspend(): void {
    clearTimeout(this.#timer)
  }

  end(reason: unknown = 'ended'): void {
    this.suspend()
    this.#parent?.removeEventListener('abort', this.#follow)
    this.#controller.abort(reason)
  }
}

/** Resolves after `ms`, or as soon as the signal aborts. */
export async function pause(ms: number, signal?: AbortSignal): Promise<void> {
  const over = new Deadline(signal).set(ms).signal
  if (!over.aborted) await new Promise(resolve => over.addEventListener('abort', resolve))
}
