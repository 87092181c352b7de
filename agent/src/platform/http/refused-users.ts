/** Who was recently refused: users of this host who are not operators, or clients without a token. Kept in memory only. */

/** A nightly job is still reported until its next run, even if that comes late. */
export const REFUSAL_HOURS = 48
/** Beyond this number, the user with the oldest refusal is forgotten. */
export const REFUSED_USERS_MAX = 16

const HOUR_MS = 3_600_000

export interface RefusedUser<User> {
  readonly user: User
  readonly count: number
  /** method and path of the last refused request, as `quote` returns them */
  readonly request: string
  /** Unix ms of the last refusal */
  readonly lastMs: number
}

export class RefusedUsers<User> {
  readonly #idOf: (user: User) => unknown
  /** by id, the oldest refusal first */
  readonly #users = new Map<unknown, RefusedUser<User>>()

  constructor(idOf: (user: User) => unknown) {
    this.#idOf = idOf
  }

  add(user: User, request: string): void {
    this.#expire()
    const id = this.#idOf(user)
    const count = (this.#users.get(id)?.count ?? 0) + 1
    this.#users.delete(id)
    this.#users.set(id, { user, count, request, lastMs: Date.now() })
    const [oldest] = this.#users.keys()
    if (this.#users.size > REFUSED_USERS_MAX) this.#users.delete(oldest)
  }

  forget(user: User): void {
    this.#users.delete(this.#idOf(user))
  }

  list(): RefusedUser<User>[] {
    this.#expire()
    return [...this.#users.values()]
  }

  #expire(): void {
    const now = Date.now()
    for (const [id, { lastMs }] of this.#users) {
      if (now - lastMs >= REFUSAL_HOURS * HOUR_MS) this.#users.delete(id)
    }
  }
}
