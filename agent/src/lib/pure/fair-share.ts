/** The size to which the largest must be cut, so that all fit into `total`. Smaller ones keep what they have. */
export function fairShare(sizes: readonly number[], total: number): number {
  let room = total
  let others = sizes.length
  for (const size of sizes.toSorted((one, other) => one - other)) {
    if (size * others > room) return Math.floor(room / others)
    room -= size
    others--
  }
  return total
}
