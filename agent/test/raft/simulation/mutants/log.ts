import type { Mutant } from './mutant.ts'

/** Mutants of the log file. */
export const LOG_MUTANTS: readonly Mutant[] = [
  {
    id: 'M78',
    change: 'the checksum of a log frame is not compared',
    file: 'src/store/log/log-format.ts',
    find: 'return end <= bytes.length && crc32c(bytes, at + FRAME_HEADER_BYTES, end) === header.bodyCrc',
    replace: 'return end <= bytes.length',
    scenario: null,
    seeds: 100,
  },
  {
    id: 'M79',
    change: 'damage in the middle of the log is taken for an interrupted write',
    file: 'src/store/log/segment.ts',
    find: "  if (isZero(bytes, end)) return { kind: 'torn', end: at, sequence }\n",
    replace: "  if (end > 0) return { kind: 'torn', end: at, sequence }\n",
    scenario: null,
    seeds: 100,
  },
  {
    id: 'M80',
    change: 'the log file does not record a truncation',
    file: 'src/store/log/log-format.ts',
    find: 'writer.f64(summary.truncateFrom ?? 0)',
    replace: 'writer.f64(0)',
    scenario: null,
    seeds: 100,
  },
]
