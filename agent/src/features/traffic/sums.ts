/** The counts of some requests as one list of whole numbers, which is cheap to add, to send and to store. */
import type { TrafficFigures } from '../../model/traffic/api-types.ts'
import { bucketOf, latencyQuantile } from './collect/latency.ts'
import type { Counts } from './collect/tally.ts'

/** Indexed by `AT`. Zeros at the end are left out. */
export type Sums = number[]

/** Stored sums, and members of other versions, depend on these positions. */
export const AT = {
  requests: 0,
  '1xx': 1,
  '2xx': 2,
  '3xx': 3,
  '4xx': 4,
  '5xx': 5,
  errors: 6,
  refused: 7,
  failedAttempts: 8,
  bytesIn: 9,
  bytesOut: 10,
  latencyMs: 11,
  /** The position of the first bucket of `LATENCY_BOUNDS_MS`. */
  latency: 12,
} as const

export const STATUS_CLASSES = ['1xx', '2xx', '3xx', '4xx', '5xx'] as const

export function sumsOf(counts: Counts, refused = 0): Sums {
  const { requests, statuses, errors, failed, bytesIn, bytesOut, latencyMs, latency } = counts
  return [requests, ...statuses, errors, refused, failed, bytesIn, bytesOut, latencyMs, ...latency]
}

export function countOf(sums: readonly number[], name: keyof typeof AT): number {
  return sums[AT[name]] ?? 0
}

/** @returns `sums` */
export function addSums(sums: Sums, more: readonly number[]): Sums {
  for (let at = 0; at < more.length; at++) sums[at] = (sums[at] ?? 0) + (more[at] ?? 0)
  return sums
}

export function totalOf(all: Iterable<readonly number[]>): Sums {
  const total: Sums = []
  for (const sums of all) addSums(total, sums)
  return total
}

/** Returns the latency in seconds, or null if there are no requests. */
export function percentileOf(quantile: number, sums: readonly number[]): number | null {
  const ms = latencyQuantile(quantile, sums.slice(AT.latency))
  return ms === null ? null : Math.round(ms * 10) / 10_000
}

/** Counts the requests that are known to have taken longer than `ms`. */
export function slowerThan(ms: number, sums: readonly number[]): number {
  return sums.slice(AT.latency + bucketOf(ms) + 1).reduce((sum, count) => sum + count, 0)
}

export function rateOf(count: number, seconds: number): number {
  return count === 0 ? 0 : Number((count / Math.max(1, seconds)).toPrecision(4))
}

/** @param seconds the period in which the requests were counted */
export function figuresOf(sums: readonly number[], seconds: number): TrafficFigures {
  const of = (name: keyof typeof AT): number => countOf(sums, name)
  return {
    requests: of('requests'),
    rate: rateOf(of('requests'), seconds),
    statuses: {
      '1xx': of('1xx'),
      '2xx': of('2xx'),
      '3xx': of('3xx'),
      '4xx': of('4xx'),
      '5xx': of('5xx'),
    },
    errors: of('errors'),
    refused: of('refused'),
    failedAttempts: of('failedAttempts'),
    bytesIn: of('bytesIn'),
    bytesOut: of('bytesOut'),
    p50: percentileOf(0.5, sums),
    p95: percentileOf(0.95, sums),
    p99: percentileOf(0.99, sums),
  }
}

/** Encodes each non-zero number as its position in one byte, followed by its value in LEB128. */
export function pack(sums: readonly number[]): Buffer {
  const bytes: number[] = []
  for (let at = 0; at < sums.length; at++) {
    let rest = Math.round(sums[at] ?? 0)
    if (!(rest > 0 && Number.isFinite(rest))) continue
    bytes.push(at)
    for (; rest >= 128; rest = Math.floor(rest / 128)) bytes.push(128 + (rest % 128))
    bytes.push(rest)
  }
  return Buffer.from(bytes)
}

/** @returns `sums` */
export function addPacked(sums: Sums, packed: Uint8Array): Sums {
  for (let offset = 0; offset < packed.length; ) {
    const at = packed[offset++] as number
    let value = 0
    let scale = 1
    let byte = 128
    for (; byte >= 128; scale *= 128) {
      byte = packed[offset++] ?? 0
      value += (byte % 128) * scale
    }
    while (sums.length <= at) sums.push(0)
    sums[at] = (sums[at] as number) + value
  }
  return sums
}
