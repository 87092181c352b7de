import { inspect } from 'node:util'
import { Allowance, type Rate } from '../pure/allowance.ts'
import type { Logger } from '../pure/logger.ts'
import { parsedOrNull } from '../pure/parsed-or-null.ts'

/** Any client can cause these errors, as often as it likes. */
const LINES: Rate = { perSecond: 0.1, burst: 10 }
const ERROR_CHARS_MAX = 4_000

export type ErrorLog = (error: unknown, message: string) => void

/** Logs errors that may come again and again, such as those of a user's queries. The field `omitted` counts those since the last line. */
export function createErrorLog(logger: Logger): ErrorLog {
  const allowance = new Allowance(LINES, performance)
  let omitted = 0
  return (error, message) => {
    if (!allowance.take()) {
      omitted++
      return
    }
    logger.error({ error: textOf(error), omitted }, message)
    omitted = 0
  }
}

/** With the stack and the causes. Any value can be thrown, and the logger's own serializer fails on some. */
export function textOf(error: unknown): string {
  return (
    parsedOrNull(() => inspect(error).slice(0, ERROR_CHARS_MAX)) ?? 'a value that cannot be printed'
  )
}
