/** Checks a request for a state machine, without its body, when another agent or a machine's process describes it. */

import { z } from 'zod'
import { IDEMPOTENCY_KEY_PATTERN } from '../../../platform/http/head.ts'
import { ROUTE_STAGES } from '../../shared/request-state.ts'

/** Neither an edge nor a process is trusted, so all other fields are dropped. */
export const requestHead = z.object({
  method: z.string().regex(/^[A-Z-]+$/),
  path: z.string().startsWith('/'),
  search: z.string().regex(/^(?:\?|$)/),
  headers: z.array(z.string()),
  idempotencyKey: z.string().regex(IDEMPOTENCY_KEY_PATTERN).nullable(),
  author: z.string().nullable(),
  caller: z.object({
    address: z.string().nullable(),
    user: z.string().nullable(),
    token: z.string().nullable().default(null),
    isOperator: z.literal(true).exactOptional(),
    site: z
      .object({
        origin: z.string(),
        prefix: z.string(),
        accessFields: z.array(z.string()).optional(),
      })
      .nullable(),
  }),
})

export const routeStage = z.enum(ROUTE_STAGES)
