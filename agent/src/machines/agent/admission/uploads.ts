/**
 * Admits the uploads for one state machine on one node. An *upload* is a visitor's request whose body exceeds `MACHINE_BODY_BYTES.usual`.
 * It waits for its caller's share, and keeps that until its response begins. So its body counts against no other limit, and
 * uploads take no room from other requests.
 */
import type { IncomingMessage } from 'node:http'
import { finished } from 'node:stream/promises'
import { readBody } from '../../../platform/http/body.ts'
import { MemoryBudget } from '../../../platform/http/memory-budget.ts'
import { type Refusal, refuse } from '../../../platform/http/reply.ts'
import { MACHINE_BODY_BYTES } from '../../../types/visitors.ts'
import { VISITOR_LIMITS } from '../../shared/visitor-limits.ts'
import { type Holder, Slots } from './shares.ts'

export const TOO_MANY_UPLOADS = refuse(
  503,
  'OVERLOADED',
  'too many uploads are waiting; nothing was changed. Try again',
)

export interface Upload<Result> {
  /** Its `Content-Length` must be within the limit of its route. */
  readonly incoming: IncomingMessage
  readonly holder: Holder
  serve(): Promise<Result | Refusal>
}

export class Uploads {
  readonly #bytes = new Slots(VISITOR_LIMITS.uploadsBytes, VISITOR_LIMITS.uploadsBytes / 2)

  async admit<Result>({ incoming, holder, serve }: Upload<Result>): Promise<Result | Refusal> {
    const late = AbortSignal.timeout(VISITOR_LIMITS.uploadWaitMs)
    try {
      return await this.#bytes.run(holder, serve, weightOfUpload(incoming), late)
    } catch (error) {
      if (error !== late.reason) throw error
      return afterBody(incoming, TOO_MANY_UPLOADS)
    }
  }
}

/** From another agent, an upload comes with its head, and must not count as more than there. */
export function weightOfUpload({ headers }: IncomingMessage): number {
  return Math.min(Number(headers['content-length']), MACHINE_BODY_BYTES.max)
}

export function readUpload(incoming: IncomingMessage): Promise<Buffer | Refusal> {
  const bytesMax = Number(incoming.headers['content-length'])
  return readBody(incoming, { budget: new MemoryBudget(bytesMax), bytesMax })
}

/** Discards the body first. A sender that is cut off in the middle of its body may not read the response. */
export async function afterBody(incoming: IncomingMessage, refusal: Refusal): Promise<Refusal> {
  await finished(incoming.resume()).catch(() => {})
  return refusal
}

/** A shorter body usually arrives with its head. */
const LONG_BODY_BYTES = 32 * 1024

/** Reads the bodies of visitors' requests. Long ones take turns, so that they leave memory for the others. */
export class Bodies {
  readonly #budget = new MemoryBudget(VISITOR_LIMITS.bodiesBytes)
  readonly #long = new Slots(VISITOR_LIMITS.longBodies, VISITOR_LIMITS.longBodies / 2)

  read(incoming: IncomingMessage, holder: Holder, bytesMax: number): Promise<Buffer | Refusal> {
    const read = async (): Promise<Buffer | Refusal> => {
      const body = await readBody(incoming, { budget: this.#budget, bytesMax })
      this.#budget.release(incoming)
      return body
    }
    const length = Number(incoming.headers['content-length'])
    if (length < LONG_BODY_BYTES) return read()
    const slots = Math.ceil(Math.min(length, bytesMax) / MACHINE_BODY_BYTES.usual)
    return this.#long.run(holder, read, slots || 1)
  }
}
