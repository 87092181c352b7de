/**
 * Reads the lines of `log_format raft_traffic` (traffic-http.conf). It runs for each request of a visitor, so it passes over a
 * line once, and looks up four texts: the name, the path, the address, and the rest from `$server_name` on, which few requests differ in.
 */
import { PROBE_ADDRESS } from '../probes/targets.ts'
import type { OutcomeCounter } from './by-path-tally.ts'
import { isShort } from './details.ts'
import { type Cell, Second } from './second.ts'
import type { Gap, Tally } from './tally.ts'

const TAB = 9
const DOT = 46
const ZERO = 48
/** Unix time with milliseconds. The path follows at once. */
export const TIME_CHARS = 14
/**
 * A larger response from nginx itself counts with a latency of 0: it began at once, but its
 * duration depends on the visitor.
 */
const SMALL_BYTES = 2 ** 16
const NONE = -1

export class LineCounter {
  /** The gaps caused by damaged lines, for example after a write to a full disk. */
  readonly gaps: Gap[] = []
  /** The number of distinct kinds of request, over all seconds. */
  cells = 0
  readonly #seconds = new Map<number, Second>()
  #bytes: Buffer = Buffer.alloc(0)
  #text = ''
  #at = 0
  #current = new Second(0)

  /**
   * Counts the lines.
   * @param lines whole lines
   * @param since a second that is not later than that of any line
   * @returns the value of `since` for the next call
   */
  add(lines: Buffer, since: number): number {
    this.#bytes = lines
    this.#text = lines.toString('latin1')
    let last = since
    let gap: { from: number; to: number } | null = null
    for (let start = 0; start < lines.length; ) {
      const end = this.#text.indexOf('\n', start) >>> 0
      const second = this.#count(start, end)
      start = end + 1
      if (second === NONE && gap === null) {
        gap = { from: last, to: last + 1 }
        this.gaps.push(gap)
      } else if (second !== NONE) {
        if (gap !== null) gap.to = Math.max(gap.to, second)
        gap = null
        last = second - 1
      }
    }
    return last
  }

  tallies(): Tally[] {
    return Array.from(this.#seconds.values(), second => second.tally())
  }

  /**
   * Counts one line.
   * @returns the line's second, or `NONE` if the line is malformed
   */
  #count(start: number, end: number): number {
    const text = this.#text
    const pathEnd = text.indexOf('\t', start + TIME_CHARS)
    const addressEnd = text.indexOf('\t', pathEnd + 1)
    const time = this.#secondAt(start)
    if (time === NONE || pathEnd < 0 || addressEnd < 0 || addressEnd > end) return NONE
    this.#at = addressEnd + 1
    const bytesIn = this.#number()
    const bytesOut = this.#number()
    const requestMs = this.#number()
    const timesAt = this.#at
    const headerMs = this.#number()
    const detailsAt = this.#at
    this.#at = (text.indexOf('\t', detailsAt) >>> 0) + 1
    if (this.#at > end || !(bytesIn >= 0 && bytesOut >= 0 && requestMs >= 0)) return NONE
    // Skips subrequests, which nginx logs with `log_subrequest on`.
    if (bytesIn === 0 && pathEnd > start + TIME_CHARS) return time
    const address = text.slice(pathEnd + 1, addressEnd)
    if (address === PROBE_ADDRESS) return time
    const cell = this.#cellOf(time, text.slice(this.#at, end))
    if (cell === null) return NONE
    if (cell.attempts > 1) cell.addRetried(bytesIn, bytesOut, text.slice(timesAt, this.#at))
    else if (cell.attempts === 1) cell.addAttempted(bytesIn, bytesOut, headerMs, requestMs)
    else cell.add(bytesIn, bytesOut, bytesOut > SMALL_BYTES || cell.isMalformed ? 0 : requestMs)
    const details = text.slice(detailsAt, this.#at - 1)
    const counter = addOutcome(cell, text.slice(start + TIME_CHARS, pathEnd), details)
    counter.keep(text.slice(start, end))
    cell.site.addresses.add(address, cell.weight)
    return time
  }

  #secondAt(start: number): number {
    const bytes = this.#bytes
    let second = 0
    for (let at = start; at < start + 10; at++) {
      const digit = (bytes[at] as number) - ZERO
      if (!(digit >= 0 && digit <= 9)) return NONE
      second = 10 * second + digit
    }
    return bytes[start + 10] === DOT ? second : NONE
  }

  /**
   * Consumes a field.
   * @returns its digits without the dot, or `NONE` if it contains anything else, such as a dash or
   * a list
   */
  #number(): number {
    const bytes = this.#bytes
    let value = 0
    let at = this.#at
    for (let byte = bytes[at++] ?? TAB; byte !== TAB; byte = bytes[at++] ?? TAB) {
      if (byte >= ZERO && byte <= ZERO + 9) value = 10 * value + byte - ZERO
      else if (byte !== DOT) value = Number.NaN
    }
    this.#at = at
    return value >= 0 ? value : NONE
  }

  #cellOf(time: number, kind: string): Cell | null {
    if (this.#current.second !== time) {
      this.#current = this.#seconds.get(time) ?? new Second(time)
      this.#seconds.set(time, this.#current)
    }
    const known = this.#current.cells.get(kind)
    if (known !== undefined) return known
    this.cells++
    return this.#current.addCell(kind)
  }
}

function addOutcome(cell: Cell, path: string, details: string): OutcomeCounter {
  const { name, isGet } = cell.addEnding(details)
  const counter = cell.addOutcome(isGet, cell.hasBackendBody && isShort(details))
  if (path !== '') counter.paths.add(path, cell.weight)
  if (name !== '') counter.names.add(name, cell.weight)
  return counter
}
