/** The names that the page and the Grafana dashboard give to the same numbers. A test compares them. */
export const FIGURES = {
  reads: 'Reads a second',
  writes: 'Writes a second',
  errors: 'Errors a second',
  readP50: 'Read p50',
  readP99: 'Read p99',
  writeP50: 'Write p50',
  writeP99: 'Write p99',
  leader: 'Leader',
  term: 'Term',
  lag: 'Lag',
  staleness: 'Staleness',
  disk: 'Disk free',
  version: 'Version',
  inForce: 'Active index',
  compiled: 'Index compiled',
} as const
