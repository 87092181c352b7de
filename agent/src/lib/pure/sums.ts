/** Sums of lists of numbers, such as the buckets of histograms. */

export function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, value) => total + value, 0)
}

/** Adds each number of `more` to the number at the same position of `sums`, and returns `sums`. */
export function addSums(sums: number[], more: readonly number[]): number[] {
  for (let position = 0; position < more.length; position++)
    sums[position] = (sums[position] ?? 0) + (more[position] ?? 0)
  return sums
}
