/**
 * Decides on the leader whether a staged change has made a site unreachable under one of its host
 * names. During a rollout, each gateway probes the URLs of the changed sites at its own nginx
 * (name-probes.ts), and reports those that fail. observer.ts passes these reports to `nameVerdict`.
 */
import { z } from 'zod'
import type { Json } from '../../lib/pure/json-type.ts'
import type { Signal } from '../model/stages/api-types.ts'
import type { Finding } from './finding.ts'

export const FAILING_NAMES_MAX = 100
export const CAUSE_CHARS_MAX = 300

/** The URLs that fail at one gateway, as the gateway reports them. */
export const failingNames = z
  .array(
    z.object({
      site: z.string().max(253),
      url: z.string().max(300),
      cause: z.string().max(CAUSE_CHARS_MAX),
      count: z.int().describe('How many probes in a row have failed.'),
      isDropped: z.boolean().describe('Always false. A leader of 1.8.0 requires the field.'),
      isNew: z.boolean().describe('False if the URL was already failing before the change.'),
    }),
  )
  .max(FAILING_NAMES_MAX)

export type FailingName = Json<typeof failingNames>[number]

/** The description of a failing URL. A `Finding` has the text for the operator, and a `signal`. */
export interface NameVerdict extends Finding {
  /**
   * True once the URL has failed `FAILURES_MIN` probes in a row. Fewer failures may be a momentary
   * fault.
   */
  readonly isCertain: boolean
}

interface ProbeReport {
  readonly node: string
  readonly failingNames?: readonly FailingName[] | undefined
}

const FAILURES_MIN = 3

/**
 * Looks for a URL that used to work and now fails at a gateway with the change, but not at any
 * gateway without the change. Returns a description of the worst such URL, or null if there is
 * none.
 * @param intended the kinds of difference ("signals") that `--stage-expect` allows. A failing URL
 * has the signal `errors`, or `rate` if its host name no longer belongs to any site.
 */
export function nameVerdict(
  changed: readonly ProbeReport[],
  unchanged: readonly ProbeReport[],
  intended: readonly Signal[],
): NameVerdict | null {
  const failingWithoutChange = new Set(
    unchanged.flatMap(report => report.failingNames ?? []).map(({ url }) => url),
  )
  const [worst] = changed
    .flatMap(({ node, failingNames: failures = [] }) =>
      failures.map(failure => ({ ...failure, node })),
    )
    .filter(({ isNew, url }) => isNew && !failingWithoutChange.has(url))
    .sort((a, b) => b.count - a.count)
  if (worst === undefined || intended.includes('errors')) return null

  const { site, url, node, cause, count } = worst
  return {
    signal: 'errors',
    text: `site ${site}: ${url} fails on ${node}: ${cause}`,
    isCertain: count >= FAILURES_MIN,
  }
}
