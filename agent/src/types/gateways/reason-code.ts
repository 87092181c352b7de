/** The schema of a code of reasons.ts. Apart from them, so that the page needs no zod. */
import { z } from 'zod'
import { CONDITION_LIMITS } from './reasons.ts'

export const reasonCode = z
  .string()
  .max(CONDITION_LIMITS.wordChars)
  .describe('A reason code of docs/internals/compiled-rules.md. Later versions may add codes.')
