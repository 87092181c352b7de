import { median } from '../figures.ts'
import { appendTimesMs } from '../host.ts'
import { LOAD_SPECS } from './loads.ts'
import type { Point } from './plan.ts'
import type { Sample } from './summary.ts'

const APPEND_SIZES = [
  { name: '4k', bytes: 4 * 1024 },
  { name: '64k', bytes: 64 * 1024 },
  { name: '1m', bytes: 1024 * 1024 },
] as const
const EACH_MS = 500

/**
 * Measures how many appends of each size, each followed by an fdatasync, the disk completes per
 * second. No store on this disk can flush more often.
 */
export function measureDisk(directory: string, repetition: number): Sample[] {
  return APPEND_SIZES.map(({ name, bytes }) => ({
    scenario: `disk-append-${name}`,
    target: 'disk',
    repetition,
    unit: '/s',
    value: appendsPerSecond(directory, bytes),
  }))
}

function appendsPerSecond(directory: string, bytes: number): number {
  const beganMs = performance.now()
  const { length } = appendTimesMs(directory, bytes, () => performance.now() - beganMs >= EACH_MS)
  return (length * 1_000) / (performance.now() - beganMs)
}

/**
 * What the disk allows: all waiting writes in one batch, with one fdatasync, and nothing else that takes time.
 * @param samples with those of the scenario `disk`
 * @param valueBytes for loads without a size of their own
 * @returns writes per second; null for reads, or if the disk was not measured
 */
export function diskLimit(
  { load, concurrency }: Pick<Point, 'load' | 'concurrency'>,
  samples: readonly Sample[],
  valueBytes: number,
): number | null {
  const spec = LOAD_SPECS[load]
  if (spec.load !== 'writes') return null
  const batchBytes = concurrency * (spec.valueBytes ?? valueBytes)
  let below: { readonly bytes: number; readonly seconds: number } | null = null
  for (const { name, bytes } of APPEND_SIZES) {
    const rates = samples.filter(({ scenario }) => scenario === `disk-append-${name}`)
    if (rates.length === 0) return null
    const seconds = 1 / median(rates.map(({ value }) => value))
    if (batchBytes <= bytes) {
      const slope = below === null ? 0 : (seconds - below.seconds) / (bytes - below.bytes)
      return concurrency / (seconds - slope * (bytes - batchBytes))
    }
    below = { bytes, seconds }
  }
  return below && (concurrency * below.bytes) / (below.seconds * batchBytes)
}
