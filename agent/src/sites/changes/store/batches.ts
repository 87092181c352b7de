/** Splits changes of rules, for requests and for log entries. */

/** A batch ends once it has this size, which is half of the largest body that an agent accepts. */
const BATCH_BYTES_MAX = 512 * 1024

export function* inBatches<Item>(
  items: Iterable<Item>,
  countMax: number,
  bytesOf = (item: Item): number => Buffer.byteLength(JSON.stringify(item)),
): Generator<Item[]> {
  let batch: Item[] = []
  let bytes = 0
  for (const item of items) {
    batch.push(item)
    bytes += bytesOf(item)
    if (batch.length < countMax && bytes < BATCH_BYTES_MAX) continue
    yield batch
    batch = []
    bytes = 0
  }
  if (batch.length > 0) yield batch
}
