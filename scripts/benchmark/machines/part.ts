import type { Report } from '../sites/report.ts'

/** The result of one part of `scripts/bench machines`. */
export interface Part extends Report {
  /** one line about its settings */
  readonly method: string
}
