/** The two tools of the judge: bounds of a share, and a measure of how much requests come in clumps. */

/** So many of so many requests. */
export interface Share {
  readonly part: number
  readonly whole: number
}

/** Standard deviations. One bound is wrong once in 160 times; a verdict needs six bounds. */
const Z = 2.5

export function fractionOf({ part, whole }: Share): number {
  return whole > 0 ? part / whole : 0
}

/**
 * Wilson's score interval for the true share.
 * @param clump so many requests count as one observation, since they share their fate
 */
export function boundsOf(share: Share, clump = 1): { readonly low: number; readonly high: number } {
  if (share.whole <= 0) return { low: 0, high: 1 }
  const p = Math.min(1, fractionOf(share))
  const weight = (Z * Z * clump) / share.whole
  const spread = Math.sqrt(weight * p * (1 - p) + (weight * weight) / 4)
  const middle = p + weight / 2
  return { low: (middle - spread) / (1 + weight), high: (middle + spread) / (1 + weight) }
}

/** Pearson's estimate of overdispersion: how much more gateways with the same rules differ than by chance alone. */
export class Dispersion {
  #chiSquare = 0
  #degrees = 0

  /** At least 1. */
  get clump(): number {
    return Math.max(1, this.#chiSquare / Math.max(1, this.#degrees))
  }

  /** @param shares of several gateways in the same seconds */
  add(shares: readonly Share[]): void {
    const busy = shares.filter(({ whole }) => whole > 0)
    const sum = (field: keyof Share) => busy.reduce((all, share) => all + share[field], 0)
    const p = fractionOf({ part: sum('part'), whole: sum('whole') })
    this.#degrees += Math.max(0, busy.length - 1)
    if (p <= 0 || p >= 1) return
    for (const { part, whole } of busy)
      this.#chiSquare += (part - p * whole) ** 2 / (whole * p * (1 - p))
  }
}
