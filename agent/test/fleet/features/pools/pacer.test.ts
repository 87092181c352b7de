import { setImmediate as nextTurn } from 'node:timers/promises'
import t from 'tap'
import { Pacer } from '../../../../src/fleet/features/pools/pacer.ts'

const REQUESTS = 20
const never = () => new Promise<never>(() => {})

/** Takes longer than the pacer's timer, as handshakes do on a busy host. */
function blockThenHang() {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 15)
  return never()
}

for (const [name, request] of Object.entries({
  'end at once': async () => {},
  fail: () => Promise.reject(new Error('refused')),
  hang: never,
  'block the event loop': blockThenHang,
})) {
  t.test(`requests that ${name} start in order, one in each turn`, async t => {
    const pacer = new Pacer()
    const started: number[] = []
    const numbers = Array.from({ length: REQUESTS }, (_, number) => number)
    for (const number of numbers) {
      const result = pacer.run(() => {
        started.push(number)
        return request()
      })
      result.catch(() => {})
    }
    t.strictSame(started, [])
    await Promise.resolve()

    let most = 0
    while (started.length < REQUESTS) {
      const before = started.length
      await nextTurn()
      most = Math.max(most, started.length - before)
    }
    t.equal(most, 1)
    t.strictSame(started, numbers)
  })
}

t.test('each caller gets the result or the error of its own request', async t => {
  const pacer = new Pacer()
  const results = await Promise.allSettled([
    pacer.run(async () => 'first'),
    pacer.run(() => Promise.reject(new Error('refused'))),
    pacer.run(async () => 'third'),
  ])
  t.match(results, [{ value: 'first' }, { reason: { message: 'refused' } }, { value: 'third' }])
})
