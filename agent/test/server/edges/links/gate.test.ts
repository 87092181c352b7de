import { PassThrough } from 'node:stream'
import t from 'tap'
import { Gate, WAITING_MAX } from '../../../../src/server/edges/links/gate.ts'
import { ManualClock } from '../../../store/node/manual-clock.ts'

t.test('handshakes begin at a fixed rate, and a flood delays only its source', async t => {
  const clock = new ManualClock()
  const gate = new Gate(clock)
  const started: string[] = []
  const enter = (source: string) => {
    const socket = new PassThrough()
    gate.enter(source, socket, () => started.push(source))
    return socket
  }
  const flood = Array.from({ length: WAITING_MAX + 50 }, () => enter('flood'))
  t.equal(started.length, 10)
  enter('left').destroy()
  const edge = enter('edge')
  t.equal(flood.filter(({ destroyed }) => destroyed).length, 42)
  clock.advance(20)
  t.same(started.slice(10), ['flood', 'edge', 'flood', 'flood'])
  for (let ms = 20; ms < 1_000; ms += 20) clock.advance(20)
  t.equal(started.length, 210)
  gate.close()
  t.same([flood.at(500)?.destroyed, edge.destroyed, clock.pending], [true, false, 0])
})

t.test('a connection that has waited too long gets no handshake', async t => {
  let stalledMs = 0
  const clock = new ManualClock()
  const now = clock.now.bind(clock)
  const gate = new Gate(Object.assign(clock, { now: () => now() + stalledMs }))
  let started = 0
  const sockets = Array.from({ length: 30 }, () => new PassThrough())
  for (const socket of sockets) gate.enter('a', socket, () => started++)
  stalledMs = 6_000
  clock.advance(20)
  t.same([started, sockets.filter(({ destroyed }) => destroyed).length], [10, 20])
})
