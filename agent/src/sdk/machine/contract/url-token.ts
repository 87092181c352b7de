/**
 * A visitor's `?token=`, with which an `EventSource` can identify itself. Once `authenticate` has read it, it is no argument of
 * the command or query. So no schema refuses it, and watchers with different tokens share one evaluation.
 */
export class UrlToken {
  readonly #search: string
  readonly #isVisitor: boolean
  #isTaken = false

  /** @param search with its question mark, or empty */
  constructor(search: string, isVisitor: boolean) {
    this.#search = search
    this.#isVisitor = isVisitor
  }

  take(): string | null {
    const token = this.#isVisitor ? new URLSearchParams(this.#search).get('token') : null
    this.#isTaken = token !== null
    return token
  }

  /** The query string that has the arguments. */
  get rest(): string {
    if (!this.#isTaken) return this.#search
    // The other pairs keep their bytes, which decoding could change.
    const pairs = this.#search.slice(1).split('&')
    return `?${pairs.filter(pair => !new URLSearchParams(pair).has('token')).join('&')}`
  }
}
