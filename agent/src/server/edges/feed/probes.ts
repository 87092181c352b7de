/**
 * Carries nonces up to a voter, and its signed clock back. Each host joins the nonces that it has into a list and passes on the
 * hash of that list as its own nonce. So a voter signs at most 20 times a second, however many edges ask, and no child can use up
 * the share of another. An edge follows the lists from its nonce to the signed one: the voter has signed after the edge asked.
 */
import { hash } from 'node:crypto'
import type { Cancel, Clock } from '../../../lib/os/clock.ts'
import { type ClockAnswer, DEPTH_MAX, NONCE_BYTES } from './messages.ts'

const SPACING_MS = 50
/** Of one asker in one list. A feeder sends one in `SPACING_MS`, but they may arrive together. */
const NONCES_MAX = 4
/** Lists that wait for the signed clock. An edge whose list is forgotten asks again. */
const UNANSWERED_MAX = 64

export type Asker = (answer: ClockAnswer) => void
type Asked = Map<Asker, Uint8Array[]>

export class Probes {
  readonly #clock: Clock
  readonly #sendUp: (nonce: Uint8Array) => void
  readonly #unanswered = new Map<string, Asked>()
  #waiting: Asked = new Map()
  #pause: Cancel | null = null

  constructor(clock: Clock, sendUp: (nonce: Uint8Array) => void) {
    this.#clock = clock
    this.#sendUp = sendUp
  }

  ask(asker: Asker, nonce: Uint8Array): void {
    const nonces = this.#waiting.get(asker) ?? []
    // A copy: the nonce may be a view of a large buffer.
    if (nonces.length < NONCES_MAX) this.#waiting.set(asker, [...nonces, Uint8Array.from(nonce)])
    if (this.#pause === null) this.#flush()
  }

  onAnswer({ nonce, lists, signed }: ClockAnswer): void {
    const asked = this.#unanswered.get(textOf(nonce))
    if (asked === undefined || lists.length > DEPTH_MAX) return
    this.#unanswered.delete(textOf(nonce))
    const longer = [listOf(asked), ...lists]
    for (const [asker, nonces] of asked) {
      for (const own of nonces) asker({ nonce: own, lists: longer, signed })
    }
  }

  stop(): void {
    this.#pause?.()
  }

  #flush(): void {
    const asked = this.#waiting
    this.#pause = null
    if (asked.size === 0) return
    this.#waiting = new Map()
    this.#pause = this.#clock.after(SPACING_MS, () => this.#flush())
    const nonce = nonceOf(listOf(asked))
    this.#unanswered.set(textOf(nonce), asked)
    const [oldest = ''] = this.#unanswered.keys()
    if (this.#unanswered.size > UNANSWERED_MAX) this.#unanswered.delete(oldest)
    this.#sendUp(nonce)
  }
}

/** Whether `signedNonce` can only have been computed after the nonce of `answer` was known. */
export function leadsTo({ nonce, lists }: ClockAnswer, signedNonce: Uint8Array): boolean {
  let reached = nonce
  for (const list of lists) {
    if (!Buffer.from(list).includes(Buffer.from(reached))) return false
    reached = nonceOf(list)
  }
  return Buffer.compare(reached, signedNonce) === 0
}

function listOf(asked: Asked): Uint8Array {
  return Buffer.concat([...asked.values()].flat())
}

function nonceOf(list: Uint8Array): Uint8Array {
  return hash('sha256', list, 'buffer').subarray(0, NONCE_BYTES)
}

function textOf(nonce: Uint8Array): string {
  return Buffer.from(nonce).toString('base64')
}
