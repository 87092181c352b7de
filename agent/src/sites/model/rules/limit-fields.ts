/** The fields that rate limits and the limits of sites have in common. */
import { z } from 'zod'
import { readRate } from './read-rate.ts'

const PERIOD_SECONDS: Readonly<Record<string, number>> = { s: 1, m: 60, h: 3_600, d: 86_400 }
const RATE = /^([1-9]\d{0,9})r?\/([smhd])$/
const PER_SECOND_MAX = 100_000
export const BURST_MAX = 1_000_000

export const FIELD = '(?:(?:header|cookie|query):[\\w.-]{1,64}|var:\\w{1,64})'
/** Variables of our snippets, which would call the limits again. */
export const RUNS_RULES = /^var:(?:raft_do_|rn_(?:all|one|or|[ds]\d+)\b)/i
const BY = new RegExp(`^(?:ip|key|account|all|${FIELD})$`)

export const LIMIT_FIELDS = {
  rate: z
    .string()
    // Stored rules keep the spelling `10r/m`.
    .overwrite(text => (RATE.test(text) ? text : readRate(text)))
    .regex(RATE, { error: 'must be a whole number per s, m, h or d, such as 10/m', abort: true })
    .refine(rate => {
      const { count, seconds } = parseRate(rate)
      return count / seconds <= PER_SECOND_MAX
    }, `must be at most ${PER_SECOND_MAX}/s`),
  burst: z.int().min(0).max(BURST_MAX),
  by: z
    .string()
    .regex(BY, 'must be ip, key, account, all, header:NAME, cookie:NAME, query:NAME or var:NAME'),
}

export function parseRate(rate: string): { readonly count: number; readonly seconds: number } {
  const [, count, unit = ''] = RATE.exec(rate) ?? []
  return { count: Number(count), seconds: PERIOD_SECONDS[unit] ?? 1 }
}
