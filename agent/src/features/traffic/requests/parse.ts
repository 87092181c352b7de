/**
 * Parses all fields of a traffic log line that collect/lines.ts has already accepted. This is
 * slower than counting it.
 */
import { ATTEMPTS, type Details, detailsOf } from '../collect/details.ts'
import { TIME_CHARS } from '../collect/lines.ts'
import { plain, withoutParameters } from '../collect/plain.ts'

export interface Attempt {
  readonly backend: string
  /** If no header arrived, the status is nginx's own 502 or 504. It is NaN if the visitor left. */
  readonly status: number
  /** Null in a line of the older format. */
  readonly wasConnected: boolean | null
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
  /** The kind of the rule that has answered, and its id. */
  readonly rule: { readonly kind: string; readonly id: string } | null
  /** The pool of the last attempt; empty for an operator's own upstream. */
  readonly pool: string
  readonly attempts: readonly Attempt[]
  /** nginx has looked for a further backend, and found none. */
  readonly ranOutOfBackends: boolean
}

export function parseLine(line: string): ParsedLine {
  const [start = '', client = '', , bytes, duration, headerTimes = '', more = '', ...rest] =
    line.split('\t')
  const [, status, kind = '', id = '', pool = '', addresses = '', statuses = ''] = rest.map(plain)
  const details = detailsOf(more)
  const tried = (addresses === '' ? [] : addresses.split(ATTEMPTS)).map(
    (backend, at): Attempt => ({
      backend,
      status: Number(statuses.split(ATTEMPTS)[at]),
      wasConnected: details.connectTimes === null ? null : hasTime(details.connectTimes, at),
      hasHeader: hasTime(headerTimes, at),
    }),
  )
  // An address without a colon is the name of an upstream block.
  const attempts = tried.filter(({ backend }) => backend.includes(':'))
  return {
    ...details,
    name: plain(details.name),
    time: Math.round(1000 * Number(start.slice(0, TIME_CHARS))) || 0,
    path: withoutParameters(plain(start.slice(TIME_CHARS))),
    client,
    status: Number.parseInt(status ?? '', 10),
    duration: Number(duration) || 0,
    bytes: Number(bytes) || 0,
    rule: kind === '' ? null : { kind, id },
    pool: pool || (id.split(' ').at(-1) ?? ''),
    attempts,
    ranOutOfBackends: attempts.length < tried.length,
  }
}

function hasTime(times: string, at: number): boolean {
  return Number(times.split(ATTEMPTS)[at]) >= 0
}
