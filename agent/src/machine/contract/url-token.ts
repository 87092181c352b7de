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
    const rest = new URLSearchParams(this.#search)
    rest.delete('token')
    return `?${rest}`
  }
}
