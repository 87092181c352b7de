/** The leader keeps here the responses that do not fit into the answers of a batch, until their agents fetch them. */
import { randomUUID } from 'node:crypto'
import { VISITOR_LIMITS } from '../../shared/visitor-limits.ts'
import { type Holder, Shares } from '../admission/shares.ts'
import type { Answer } from '../requests/requests.ts'

const KEPT_MS = 10_000

type Response = Extract<Answer, { kind: 'response' }>

export class Parked {
  /** The key is a ticket. Each function frees the response's memory, and returns the response. */
  readonly #takers = new Map<string, () => Response>()
  readonly #memory = new Shares(VISITOR_LIMITS.repliesBytes)

  /** @returns its ticket, or null if there is no memory for it */
  add(response: Response, holder: Holder): string | null {
    const share = this.#memory.take(holder, response.body?.length || 1)
    if (share === null) {
      response.stream?.destroy()
      return null
    }
    const ticket = randomUUID()
    const expiry = setTimeout(() => this.take(ticket)?.stream?.destroy(), KEPT_MS).unref()
    this.#takers.set(ticket, () => {
      clearTimeout(expiry)
      share.release()
      this.#takers.delete(ticket)
      return response
    })
    return ticket
  }

  take(ticket: string): Response | null {
    return this.#takers.get(ticket)?.() ?? null
  }
}
