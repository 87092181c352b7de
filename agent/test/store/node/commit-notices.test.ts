import { setImmediate as nextTurn } from 'node:timers/promises'
import t from 'tap'
import type { Message } from '../../../src/raft/messages.ts'
import { CommitNotices } from '../../../src/store/node/effects.ts'
import { ManualClock } from './manual-clock.ts'

const append = (to: string, entries: object[] = []) =>
  ({ kind: 'append-entries', to, entries }) as unknown as Message

async function afterWrites(count: number, gapMs: number) {
  const clock = new ManualClock()
  const sent: string[] = []
  const notices = new CommitNotices(clock, messages => sent.push(...messages.map(({ to }) => to)))
  const write = async () => {
    for (const to of ['a', 'b']) notices.onMessage(append(to, [{}]))
    for (const to of ['a', 'b']) notices.add(append(to))
    await nextTurn()
  }
  for (let at = 0; at < count; at++) {
    clock.advance(gapMs)
    await write()
  }
  return { clock, sent, notices, write }
}

t.test('followers hear of single writes at once', async t => {
  t.equal((await afterWrites(100, 5)).sent.length, 200)
})

t.test('in a series of writes only the last notice is sent', async t => {
  const { clock, sent, write } = await afterWrites(100, 0.2)
  t.equal(sent.splice(0).length, 32, 'until the series was recognised')
  clock.advance(4)
  t.strictSame(sent.splice(0), ['a', 'b'])
  await write()
  t.strictSame(sent, [], 'one late write does not end the series')
  clock.advance(50)
  t.strictSame(sent.splice(0), ['a', 'b'])
  await write()
  t.strictSame(sent, ['a', 'b'], 'the pause has ended the series')
})

t.test('a series ends when its writes slow down', async t => {
  const { clock, sent, write } = await afterWrites(100, 0.2)
  for (let late = 0; late < 5; late++) {
    clock.advance(10)
    sent.length = 0
    await write()
  }
  t.strictSame(sent, ['a', 'b'])
})

t.test('only entries to the same follower replace a notice', async t => {
  const { clock, sent, notices } = await afterWrites(100, 0.2)
  sent.length = 0
  notices.onMessage(append('a', [{}]))
  notices.onMessage({ kind: 'heartbeat', to: 'b' } as Message)
  clock.advance(4)
  t.strictSame(sent, ['b'])
})
