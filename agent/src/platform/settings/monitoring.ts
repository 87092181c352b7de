/** The settings for traces and traffic. */

import { z } from 'zod'
import { path, whole } from './values.ts'

export const tracing = z.strictObject({
  endpoint: z
    .string()
    .refine(
      text => /^https?:\/\/[^@]+$/.test(text) && URL.canParse(text),
      'must be a URL without user and password, such as http://127.0.0.1:4318',
    )
    .optional()
    .describe(
      'URL of an OTLP/HTTP collector. Turns on traces of writes that have a sampled traceparent.',
    ),
  per_second_max: whole(1, 1_000).default(100).describe('Most writes that are traced in a second.'),
})

export const traffic = z.strictObject({
  directory: path
    .optional()
    .describe(
      'Directory of the two logs in which the nginx of this node notes each request for the agent. Only the user of its master may write to it. Default: no traffic is counted.',
    ),
})
