import { z } from 'zod'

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
  per_second_max: z
    .int()
    .min(1)
    .max(1_000)
    .default(100)
    .describe('Most writes that are traced in a second.'),
})
