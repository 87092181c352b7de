/** Pauses that double after each failure in a row. */
export interface Backoff {
  readonly firstMs: number
  readonly maxMs: number
}

/** The pause after this many failures in a row: none after 0, and `firstMs` after the first. */
export function pauseAfter(failures: number, { firstMs, maxMs }: Backoff): number {
  return failures === 0 ? 0 : Math.min(maxMs, firstMs * 2 ** (failures - 1))
}
