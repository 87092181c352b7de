/** What a request tells the leader's guards, and what they find. changes/guards/guard.ts has the overview. */
import { z } from 'zod'
import type { Json } from '../../lib/pure/json-type.ts'

const REASONS_MAX = 100

const reason = z.string().regex(/^[A-Z][A-Z0-9_]{0,63}$/)

const severity = z
  .enum(['refuse', 'warn', 'confirm', 'inform', 'off'])
  .describe(
    'refuse: always. confirm: refuses without ?force=true. warn: refuses in strict mode. inform: never refuses. off: not checked.',
  )

export const guardRequest = z
  .strictObject({
    severities: z
      .record(reason, severity)
      .refine(given => Object.keys(given).length <= REASONS_MAX, `at most ${REASONS_MAX} reasons`)
      .optional()
      .describe('By reason, in place of its default. Unknown reasons are ignored.'),
    confirm: z.boolean().optional().describe('false: the same as ?force=true.'),
  })
  .meta({
    id: 'GuardRequest',
    description:
      'Asks for all findings. Without it, a write is checked only for those of the severity confirm.',
  })

export const finding = z
  .strictObject({
    reason: z.string().describe('For programs, such as BACKENDS_DOWN.'),
    subjects: z.array(z.string()).describe('KIND/ID of the rules that it is about.'),
    field: z.string().optional().describe('The field of the first subject, such as paths.0.to.1.'),
    message: z.string(),
    remedy: z.string().optional().describe('What to change.'),
    severity,
    refuses: z.boolean().describe('Nothing was changed because of it.'),
    override: z.string().optional().describe('The option of a command that accepts it.'),
  })
  .meta({ id: 'GuardFinding' })

export type Severity = Json<typeof severity>
export type GuardRequest = Json<typeof guardRequest>
export type Finding = Json<typeof finding>
export type Severities = NonNullable<GuardRequest['severities']>
