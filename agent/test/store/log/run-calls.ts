import { crc32c } from '../../../src/lib/pure/crc32c.ts'
import type { LogStore } from '../../../src/store/log/log-store.ts'
import { type LogCall, perform } from './log-calls.ts'
import { IDENTITY, type Model, readAll } from './log-model.ts'

/** Opens the store and makes all calls, even after a failure. Returns the number of acknowledged ones. */
export async function runCalls(store: LogStore, calls: readonly LogCall[]): Promise<number> {
  let acknowledged = 0
  let failed = false
  try {
    await store.open(IDENTITY)
  } catch {
    return 0
  }
  for (const call of calls) {
    try {
      await perform(store, call)
      acknowledged++
      if (failed) throw new TypeError('acknowledged after a failure')
    } catch (error) {
      if (error instanceof TypeError) throw error
      failed = true
    }
  }
  await store.close().catch(() => {})
  return acknowledged
}

/**
 * Opens the store, and returns the model that it equals: the one after the acknowledged calls, or
 * after one more.
 * @throws Error if it equals neither
 */
export async function openAcknowledged(
  store: LogStore,
  models: readonly Model[],
  acknowledged: number,
): Promise<Model> {
  const state = await store.open(IDENTITY)
  const found = digest({ ...state, entries: await readAll(store, state) })
  const candidates = models.slice(acknowledged, acknowledged + 2)
  const model = candidates.find(candidate => digest(candidate) === found)
  if (model === undefined) throw new Error(`not what ${acknowledged} or one more calls make`)
  return model
}

/** The same text for equal models. */
function digest({ base, hardState, entries, marker }: Model): string {
  const parts = entries.map(({ index, term, payload }) => [index, term, crc32c(payload)])
  return JSON.stringify([base, hardState, parts, marker?.id])
}
