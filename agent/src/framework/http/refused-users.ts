/** The users of this host who were recently refused because they are not operators. Kept in memory only. */
import type { User } from '../../shared/os/users.ts'

/** A nightly job is still reported until its next run, even if that comes late. */
export const REFUSAL_HOURS = 48
/** Beyond this number, the user with the oldest refusal is forgotten. */
export const REFUSED_USERS_MAX = 16

const HOUR_MS = 3_600_000

export interface RefusedUser {
  readonly user: User
  readonly count: number
  /** method and path of the last refused request, as `quote` returns them */
  readonly request: string
  /** Unix ms of the last refusal */
  readonly lastMs: number
}

export class RefusedUsers {
  /** by user id, the oldest refusal first */
  readonly #users = new Map<number, RefusedUser>()

  add(user: User, request: string): void {
    this.#expire()
    const count = (this.#users.get(user.uid)?.count ?? 0) + 1
    this.#users.delete(user.uid)
    this.#users.set(user.uid, { user, count, request, lastMs: Date.now() })
    const [oldest] = this.#users.keys()
    if (oldest !== undefined && this.#users.size > REFUSED_USERS_MAX) this.#users.delete(oldest)
  }

  forget({ uid }: User): void {
    this.#users.delete(uid)
  }

  list(): RefusedUser[] {
    this.#expire()
    return [...this.#users.values()]
  }

  #expire(): void {
    const now = Date.now()
    for (const [uid, { lastMs }] of this.#users) {
      if (now - lastMs >= REFUSAL_HOURS * HOUR_MS) this.#users.delete(uid)
    }
  }
}
