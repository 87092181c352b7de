/** Holds back the callers whose requests have ended a process. They would end the next one before it has served anybody else. */
import { callerIdOf } from '../../shared/caller-id.ts'
import { CULPRIT_REST_MS } from '../../shared/handler-note.ts'
import type { NewRequest } from '../../shared/protocol.ts'

/**
 * If no other caller was waiting, only the culprit's requests for the same path are held back, and only for this time. One
 * caller may stand for many clients, such as all users of a token.
 */
const PATH_REST_MS = 1_000

export class Culprits {
  /**
   * The callers that are held back. A null path means all paths. Only the end of a process adds an entry, so the map needs no
   * limit.
   */
  readonly #rests = new Map<string, { readonly path: string | null; endsAt?: number }>()

  /** @param unanswered all requests that the state machine has now */
  add(culprit: NewRequest, unanswered: readonly NewRequest[]): void {
    const caller = callerIdOf(culprit)
    const hasHeldUpOthers = unanswered.some(request => callerIdOf(request) !== caller)
    this.#rests.set(caller, { path: hasHeldUpOthers ? null : culprit.path })
  }

  /** Begins and ends the rests. Call it when a process can take requests. */
  update(now: number): void {
    for (const [caller, rest] of this.#rests) {
      rest.endsAt ??= now + (rest.path === null ? CULPRIT_REST_MS : PATH_REST_MS)
      if (now >= rest.endsAt) this.#rests.delete(caller)
    }
  }

  holds(request: NewRequest): boolean {
    const rest = this.#rests.size > 0 ? this.#rests.get(callerIdOf(request)) : undefined
    return rest !== undefined && (rest.path === null || rest.path === request.path)
  }
}
