/** Returns the position of the first item of a sorted list that is not less than `sought`, by binary search. */
export function lowerBound<Item extends string | number>(
  items: readonly Item[],
  sought: Item,
): number {
  let low = 0
  let high = items.length
  while (low < high) {
    const middle = (low + high) >>> 1
    if ((items[middle] as Item) < sought) low = middle + 1
    else high = middle
  }
  return low
}
