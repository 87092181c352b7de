/** Judges the probes that the gateways send to their own nginx (name-probes.ts). Pure. */
import { z } from 'zod'
import type { Json } from '../../lib/json-type.ts'
import type { Signal } from '../../model/rollouts/api-types.ts'
import type { Finding } from './finding.ts'

export const FAILING_NAMES_MAX = 100
export const CAUSE_CHARS_MAX = 300

export const failingNames = z
  .array(
    z.object({
      site: z.string().max(253),
      url: z.string().max(300),
      cause: z.string().max(CAUSE_CHARS_MAX),
      count: z.int().describe('Probes in a row.'),
      isDropped: z
        .boolean()
        .describe('Only from 1.3: no site has the name any more, but it had visitors.'),
      isNew: z.boolean().describe('false: it has failed before the change too.'),
    }),
  )
  .max(FAILING_NAMES_MAX)

export type FailingName = Json<typeof failingNames>[number]

export interface NameVerdict extends Finding {
  /** This is false while the failure may be momentary. */
  readonly isCertain: boolean
}

interface Probed {
  readonly node: string
  readonly failingNames?: readonly FailingName[] | undefined
}

const FAILURES_MIN = 3

/** Returns a finding if a URL that used to work fails at a changed gateway, and not in the control group. */
export function nameVerdict(
  changed: readonly Probed[],
  unchanged: readonly Probed[],
  intended: readonly Signal[],
): NameVerdict | null {
  const common = new Set(unchanged.flatMap(own => own.failingNames ?? []).map(({ url }) => url))
  const [worst] = changed
    .flatMap(({ node, failingNames: own = [] }) => own.map(failure => ({ ...failure, node })))
    .filter(({ isNew, url }) => isNew && !common.has(url))
    .filter(({ isDropped }) => !intended.includes(isDropped ? 'rate' : 'errors'))
    .sort((a, b) => b.count - a.count)
  if (worst === undefined) return null
  const { site, url, node, cause, count, isDropped } = worst
  return {
    signal: isDropped ? 'rate' : 'errors',
    text: `site ${site}: ${url}${isDropped ? ' has visitors, and' : ''} fails on ${node}: ${cause}`,
    isCertain: count >= FAILURES_MIN,
  }
}
