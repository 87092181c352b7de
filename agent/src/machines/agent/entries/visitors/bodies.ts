/** Reads the bodies of visitors' requests. Long ones take turns, so that they leave memory for the others. */
import type { IncomingMessage } from 'node:http'
import { readBody } from '../../../../platform/http/body.ts'
import { MemoryBudget } from '../../../../platform/http/memory-budget.ts'
import type { Refusal } from '../../../../platform/http/reply.ts'
import { MACHINE_BODY_BYTES } from '../../../../types/visitors.ts'
import { VISITOR_LIMITS } from '../../../shared/visitor-limits.ts'
import type { Holder } from '../../admission/shares.ts'
import { Slots } from '../../admission/slots.ts'

/** A shorter body usually arrives with its head. */
const LONG_BODY_BYTES = 32 * 1024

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
