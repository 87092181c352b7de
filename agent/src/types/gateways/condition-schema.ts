/** The conditions of reasons.ts in JSON. Apart from them, so that the page needs no zod. */

import { z } from 'zod'
import { CONDITION_LIMITS } from './reasons.ts'

const word = z.string().max(CONDITION_LIMITS.wordChars)

export const reasonCode = word.describe(
  'A reason code of docs/internals/compiled-rules.md. Later versions may add codes.',
)

export const subjectList = z
  .array(z.string().max(CONDITION_LIMITS.subjectChars))
  .max(CONDITION_LIMITS.subjects)
  .readonly()
  .describe('The files, names or directories that it is about.')

const gatewayCondition = z
  .object({
    reason: reasonCode,
    severity: word.describe(
      'waiting: a reload is due later, or is held. problem: somebody has to act. notice: something has happened lately. Ignore other words.',
    ),
    subjects: subjectList,
    message: z
      .string()
      .max(CONDITION_LIMITS.messageChars)
      .describe('Cause and remedy, for people. Its wording may change.'),
  })
  .meta({ id: 'GatewayCondition' })

export const conditionList = z.array(gatewayCondition).max(CONDITION_LIMITS.conditions).readonly()
