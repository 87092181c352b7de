/**
 * Parses one line of nginx's traffic log into all its fields, for `site logs` and the request
 * samples. `FIELDS` in nginx/render/traffic.ts lists the fields in order. collect/lines.ts has a
 * second, faster parser, which reads only the fields needed for counting. Pass only lines that the
 * faster parser has accepted, because `parseLine` validates nothing.
 */
import type { Outcome } from '../collect/by-path-tally.ts'
import {
  ATTEMPT_SEPARATOR,
  type Details,
  decodeLogField,
  parseDetails,
  withoutParameters,
} from '../collect/details.ts'
import { TIME_CHARS } from '../collect/lines.ts'
import type { SiteTally } from '../collect/tally.ts'

/** One try of a request on a backend. */
export interface Attempt {
  readonly backend: string
  /** If no header arrived, the status is nginx's own 502 or 504. It is NaN if the visitor left. */
  readonly status: number
  /** Whether nginx could connect. Null for a TCP or UDP site. */
  readonly wasConnected: boolean | null
  /** Whether the backend sent a response header. */
  readonly hasHeader: boolean
}

export interface ParsedLine extends Details {
  /** The time in Unix milliseconds. */
  readonly time: number
  readonly path: string
  readonly client: string
  readonly status: number
  /** The duration in seconds. */
  readonly duration: number
  readonly bytes: number
  /** The rule that responded to the request, such as a rate limit. Null if no rule did. */
  readonly rule: { readonly kind: string; readonly id: string } | null
  /**
   * The pool of the last attempt; empty if the request went to one of the operator's own `upstream`
   * blocks.
   */
  readonly pool: string
  readonly attempts: readonly Attempt[]
  /** Whether nginx looked for a further backend, and found none. */
  readonly ranOutOfBackends: boolean
}

export function parseLine(line: string): ParsedLine {
  const fields = line.split('\t')
  const [timeAndPath = '', client = '', , bytes, duration, headerTimes = '', detailsField = ''] =
    fields
  const [status, kind = '', id = '', pool = '', addresses = '', statuses = ''] = fields
    .slice(8)
    .map(decodeLogField)
  // The details field has further values, such as the host name, the method and the connect times.
  const details = parseDetails(detailsField)

  const tried = (addresses === '' ? [] : addresses.split(ATTEMPT_SEPARATOR)).map(
    (backend, attempt): Attempt => ({
      backend,
      status: Number(statuses.split(ATTEMPT_SEPARATOR)[attempt]),
      wasConnected: details.connectTimes === null ? null : hasTime(details.connectTimes, attempt),
      hasHeader: hasTime(headerTimes, attempt),
    }),
  )

  // If an upstream block has no backend left, nginx logs the block's name in place of an address.
  // That name has no colon, and is not a real attempt.
  const attempts = tried.filter(({ backend }) => backend.includes(':'))
  return {
    ...details,
    name: decodeLogField(details.name),
    // The first field is the time, followed by the path without a separator.
    time: Math.round(1000 * Number(timeAndPath.slice(0, TIME_CHARS))) || 0,
    path: withoutParameters(decodeLogField(timeAndPath.slice(TIME_CHARS))),
    client,
    status: Number.parseInt(status ?? '', 10),
    duration: Number(duration) || 0,
    bytes: Number(bytes) || 0,
    rule: kind === '' ? null : { kind, id },
    // If no rule has responded, the log's field for the rule id may hold two pool names instead: the site's pool, and
    // the pool to which nginx sent the request. The second name is used.
    pool: pool || (id.split(' ').at(-1) ?? ''),
    attempts,
    ranOutOfBackends: attempts.length < tried.length,
  }
}

/** Whether a list such as `0.004, -` has a time for this attempt. */
function hasTime(times: string, attempt: number): boolean {
  return Number(times.split(ATTEMPT_SEPARATOR)[attempt]) >= 0
}

/** The number of log lines that a detector of failures parses for each site, outcome and second. */
const SAMPLED_LINES = 10

/** Parses the latest of a site's lines with this outcome. */
export function sampleOf({ outcomes }: SiteTally, outcome: Outcome): ParsedLine[] {
  return outcomes.get(outcome)?.lines.slice(-SAMPLED_LINES).map(parseLine) ?? []
}
