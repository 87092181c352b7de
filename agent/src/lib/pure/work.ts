/**
 * Work for one request that may take long and can pause. Each `yield` tells how much was done since
 * the last one, in rows: see `rowCost`. Who runs the work decides when it goes on:
 *
 * - `finish`: at once
 * - `runWork`: until so many rows are done
 * - `finishInTurns` (os/turns.ts): in many turns of the event loop, with other requests in between
 */
export type Work<Result> = Generator<number, Result, undefined>

/** Bytes that cost as much as a row: reading a large value takes longer than reading a small one. */
const BYTES_PER_ROW = 4 * 1024

/** @param bytes size of the row */
export function rowCost(bytes: number): number {
  return 1 + bytes / BYTES_PER_ROW
}

/** Like `Array.from`, with a pause after each item. */
export function* mapInSteps<Item, Mapped>(
  items: Iterable<Item>,
  map: (item: Item) => Mapped,
): Work<Mapped[]> {
  const mapped: Mapped[] = []
  for (const item of items) {
    mapped.push(map(item))
    yield 1
  }
  return mapped
}

/** Ends work that may be unfinished, so that it closes its SQL statements. */
export function abandon(work: Work<unknown>): void {
  work.return(undefined)
}

/** Runs all of the work without a pause. */
export function finish<Result>(work: Work<Result>): Result {
  for (;;) {
    const step = work.next()
    if (step.done === true) return step.value
  }
}

/**
 * Runs the work until it is finished or has done `rows` rows.
 * @returns `done: false` if it is not finished; calling this again continues it
 */
export function runWork<Result>(work: Work<Result>, rows: number): IteratorResult<number, Result> {
  let done = 0
  for (;;) {
    const step = work.next()
    if (step.done === true) return step
    done += step.value
    if (done >= rows) return { done: false, value: done }
  }
}
