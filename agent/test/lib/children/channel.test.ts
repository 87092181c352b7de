import { setImmediate as turn } from 'node:timers/promises'
import t from 'tap'
import { Channel } from '../../../src/lib/children/channel.ts'
import { RequestFailed } from '../../../src/lib/os/http-request.ts'
import { WriteFailed } from '../../../src/platform/records.ts'
import { NotServing } from '../../../src/store/api/node-api.ts'
import { portPair } from './ports.ts'

function connect(offers, options = {}) {
  const [near, far] = portPair()
  const errors: unknown[] = []
  const onError = error => void errors.push(error)
  new Channel(far, { offers, onError, ...options })
  return { channel: new Channel(near, { offers: {}, onError, ...options }), errors, far }
}

t.test('calls start in order, each after its preface', async t => {
  const seen: unknown[] = []
  let count = 0
  const { channel } = connect(
    { note: word => seen.push(word) },
    { preface: () => count++, onPreface: preface => seen.push(preface) },
  )
  channel.tell('note', 'a')
  channel.tell('note', 'b')
  await channel.call('note', 'c')
  t.strictSame(seen, [0, 'a', 1, 'b', 2, 'c', 3])
})

for (const error of [
  new NotServing('quarantined'),
  new WriteFailed({ kind: 'not-leader', leader: null }),
  new RequestFailed(Object.assign(new Error('refused'), { code: 'ECONNREFUSED' }), {
    isLate: true,
  }),
]) {
  t.test(`${error.name} keeps its class and its fields`, async t => {
    const { channel } = connect({ fail: () => Promise.reject(error) })
    const received = await channel.call('fail').catch(thrown => thrown)
    t.equal(received.constructor, error.constructor)
    t.hasStrict({ ...received, message: received.message }, { ...error, message: error.message })
  })
}

t.test('what cannot be sent fails only its own call', async t => {
  const { channel, errors } = connect({
    unclonable: () => () => {},
    fail: () => Promise.reject(Object.assign(new TypeError('no'), { code: 'E', with: () => {} })),
    echo: value => value,
  })
  await t.rejects(channel.call('unclonable'), /could not be cloned/)
  await t.rejects(channel.call('echo', Symbol('x')), /could not be cloned/)
  await t.rejects(channel.call('fail'), { message: 'no', code: 'E' })
  channel.tell('fail')
  t.equal(await channel.call('echo', 1n), 1n)
  t.match(errors, [{ message: 'no' }])
})

t.test('a flood of calls leaves turns to other work', async t => {
  let handled = 0
  const { channel, far } = connect({ work: () => handled++ })
  const unblock = far.block()
  const calls = Array.from({ length: 100 }, () => channel.call('work'))
  unblock()
  t.equal(handled, 16)
  await turn()
  t.equal(handled, 32)
  t.strictSame(await Promise.all(calls), [...calls.keys()])
})

t.test('closing rejects the calls that wait, and later ones', async t => {
  const { channel } = connect({ never: () => new Promise(() => {}) })
  const waiting = channel.call('never')
  channel.close(new Error('gone'))
  await t.rejects(waiting, /gone/)
  await t.rejects(channel.call('never'), /gone/)
})
