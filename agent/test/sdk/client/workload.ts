/** Programs that use the client while agents are killed. They record histories for the judges of the fault runs. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Acquisition, Guarded } from '../../../../scripts/faults/mixed/locks.ts'
import type { Acknowledged } from '../../../../scripts/faults/mixed/record.ts'
import type { Watcher } from '../../../../scripts/faults/mixed/watches.ts'
import type { Client, Entry, Written } from '../../../src/sdk/client/client.ts'
import type { Action, Answer, Operation } from '../../raft/simulation/model.ts'

const PAUSE_MS = 15

export class Workload {
  readonly operations: Operation[] = []
  readonly acknowledged: Acknowledged[] = []
  readonly acquisitions: Acquisition[] = []
  readonly guarded: Guarded[] = []
  readonly watchers: Watcher[] = []
  readonly wrong: string[] = []
  isRunning = true

  async useRegisters(store: Client, name: string): Promise<void> {
    for (let round = 0; this.isRunning; round++) {
      const key = `r/${round % 2}`
      const first = `${name}-${round}a`
      const second = `${name}-${round}b`
      const put = await this.#record(
        { kind: 'put', pairs: [[key, first]] },
        () => store.put(key, first),
        written,
      )
      this.acknowledged.push({ index: put.modifyIndex, key, value: first })
      const own = await store.get(key, { stale: true })
      if ((own?.modifyIndex ?? 0) < put.modifyIndex)
        this.wrong.push(`${name} does not read its own write`)
      const old = await this.#record({ kind: 'get', keys: [key] }, () => store.get(key), seen)
      const action: Action = {
        kind: 'compare-and-set',
        key,
        expected: old?.value ?? null,
        value: second,
      }
      const swap = await this.#record(
        action,
        () => store.cas(key, second, old?.modifyIndex ?? 0),
        written,
      )
      if (swap !== null) this.acknowledged.push({ index: swap.modifyIndex, key, value: second })
      await sleep(PAUSE_MS)
    }
  }

  async useLock(store: Client, session: string): Promise<void> {
    while (this.isRunning) {
      const called = performance.now()
      const { token, guard, release } = await store.lock('lock', { ttlMs: 120_000 })
      this.acquisitions.push({ lock: 'lock', session, token, called, returned: performance.now() })
      const result = await store.txn([guard, { verb: 'set', key: 'guarded', value: String(token) }])
      if (result.ok) this.guarded.push({ lock: 'lock', session, token, index: result.index })
      else this.wrong.push(`${session} has lost its lock`)
      await release()
      await sleep(PAUSE_MS)
    }
  }

  /** Until the key `r/end` is set. */
  async watch(store: Client, name: string, since: number): Promise<void> {
    const stretch = { after: since, to: since }
    const watcher: Watcher = { name, prefix: 'r/', stretches: [stretch], stretch, seen: new Map() }
    this.watchers.push(watcher)
    for await (const { index, changes } of store.watch('r/', { since, timeoutMs: 60_000 })) {
      const [change] = changes
      if (index <= stretch.to) this.wrong.push(`${name} received ${index} after ${stretch.to}`)
      stretch.to = index
      if (change?.key === 'r/end') return
      if (change?.op === 'set') watcher.seen.set(index, `set ${change.key} ${change.value}`)
    }
  }

  async #record<Result>(
    action: Action,
    call: () => Promise<Result>,
    answerOf: (result: Result) => Answer,
  ): Promise<Result> {
    const called = performance.now()
    const result = await call()
    this.operations.push({ action, called, returned: performance.now(), answer: answerOf(result) })
    return result
  }
}

function written(result: Written | null): Answer {
  return result === null ? { kind: 'mismatch' } : { kind: 'written', index: result.modifyIndex }
}

function seen(entry: Entry | null): Answer {
  return {
    kind: 'seen',
    cells: [{ value: entry?.value ?? null, index: entry?.modifyIndex ?? null }],
  }
}

/** A `fetch` that loses the answer to every seventh write, after the write was served. Kills alone rarely hit that moment. */
export function losingAnswers(): typeof fetch {
  let writes = 0
  return async (url, init) => {
    const response = await fetch(url, init)
    if (init?.method === 'GET' || response.status !== 200 || ++writes % 7 !== 0) return response
    await response.arrayBuffer()
    throw new Error('the answer was lost')
  }
}
