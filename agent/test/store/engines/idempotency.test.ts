import t from 'tap'
import {
  IDEMPOTENCY_KEY_LIFETIME_MS as DAY,
  MemoryIdempotencyStore,
} from '../../../src/sdk/engine/idempotency.ts'

t.test(
  'results are deleted oldest first, also after the store was empty or a key was renewed',
  async t => {
    const deleted = []
    const store = new MemoryIdempotencyStore((key, recorded) => recorded ?? deleted.push(key), 3)
    const STEPS = [
      ['large', 0, 4, ['large']],
      ['a', 0, 1, []],
      ['b', 5, 1, []],
      ['a', DAY, 1, []],
      ['c', DAY, 2, ['b']],
      ['d', 2 * DAY, 0, ['a', 'c']],
    ]
    for (const [key, timeMs, bytes, expected] of STEPS) {
      const result = { kind: 'done', value: new Uint8Array(bytes) }
      store.runOnce({ key, requestHash: new Uint8Array(32) }, timeMs, () => result)
      t.strictSame(deleted.splice(0), expected, key)
    }
  },
)
