import { abandon, type Work } from '../pure/work.ts'

/** Work for one request does about this many rows in a turn of the event loop: some milliseconds. */
const ROWS_PER_TURN = 256

/** A row may be expensive, as a site with many paths is. So a turn also ends after this time. */
const TURN_MS = 20

const waiting: (() => void)[] = []

/**
 * Resolves in a later turn of the event loop, after I/O was handled. One caller goes on in each
 * turn, the one that has waited longest: however many requests take long, a turn stays short.
 */
export function nextTurn(): Promise<void> {
  return new Promise(resolve => {
    waiting.push(resolve)
    if (waiting.length === 1) setImmediate(resumeNext)
  })
}

function resumeNext(): void {
  const resume = waiting.shift()
  if (waiting.length > 0) setImmediate(resumeNext)
  resume?.()
}

/**
 * Finishes the work in many turns of the event loop. The first part runs at once.
 * @param signal ends the work with its reason
 */
export async function finishInTurns<Result>(
  work: Work<Result>,
  signal?: AbortSignal,
): Promise<Awaited<Result>> {
  for (;;) {
    const step = runTurn(work)
    if (step.done === true) return await step.value
    await nextTurn()
    if (signal?.aborted) abandon(work)
    signal?.throwIfAborted()
  }
}

function runTurn<Result>(work: Work<Result>): IteratorResult<number, Result> {
  const end = performance.now() + TURN_MS
  for (let rows = 0; ;) {
    const step = work.next()
    if (step.done === true) return step
    rows += step.value
    if (rows >= ROWS_PER_TURN || performance.now() >= end) return step
  }
}

/** Calls `act` for each item, in as many turns as that needs. */
export function forEachInTurns<Item>(
  items: Iterable<Item>,
  act: (item: Item) => void,
): Promise<void> {
  function* work(): Work<void> {
    for (const item of items) {
      act(item)
      yield 1
    }
  }
  return finishInTurns(work())
}
