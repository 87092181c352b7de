// tier: rest

import { setImmediate as soon } from 'node:timers/promises'
import t from 'tap'
import { createHookQueue } from '../../../src/sites/certificates/dns-hook.ts'

t.test('24 hooks that hang delay the next by less than 3 s, and are then forgotten', async t => {
  const turns: number[] = []
  const inTurn = createHookQueue(ms => {
    turns.push(ms)
    return soon()
  })
  for (let count = 0; count < 24; count++) void inTurn(() => new Promise(() => {}))
  await inTurn(async () => {})
  t.ok(turns.reduce((sum, ms) => sum + ms) < 3_000, turns.join(' '))
  await inTurn(async () => {})
  t.equal(turns.at(-1), 1_000)
})

t.test('hooks that end within their turn never overlap, also after a failure', async t => {
  const inTurn = createHookQueue(() => new Promise(() => {}))
  const events: string[] = []
  const call = (name: string) =>
    inTurn(async () => {
      events.push(name)
      await soon()
      events.push(name)
      if (name === 'a') throw new Error('refused')
    })
  await Promise.all([t.rejects(call('a'), /refused/), call('b')])
  t.equal(events.join(''), 'aabb')
})
