/** The bounds of a state machine's log, what an edge may send of it, and the count of overdue timers. */
import t from 'tap'
import { parseEdgePart } from '../../src/machines/agent/reports/logs.ts'
import { MachineLog } from '../../src/machines/agent/reports/machine-log.ts'
import { KEPT, LOG_CHARS_MAX } from '../../src/types/machine-logs.ts'
import { opened } from '../sdk/machine/database/opened.ts'

t.test('long lines are cut, and fewer of them are kept', async t => {
  const log = new MachineLog()
  const add = log.sinkFor('shop', 1)
  const text = 'x'.repeat(2 * LOG_CHARS_MAX)
  for (let n = 0; n < 200; n++) add({ time: n, handler: null, kind: 'console', text })
  const lines = log.after(0)
  t.equal(lines.length, KEPT.console.chars / LOG_CHARS_MAX)
  t.equal(lines[0]?.dropped, 200 - lines.length)
  t.strictSame(
    log.after(199).map(({ number, dropped }) => [number, dropped]),
    [[200, 0]],
  )
})

t.test('an edge speaks only for itself', async t => {
  const partOf = (node: string, owner: string) => ({
    lines: [],
    hasMore: false,
    ends: [{ node, log: `${owner}.0123abcd`, number: 1 }],
  })
  t.strictSame(parseEdgePart(partOf('edge', 'edge'), ['edge']), partOf('edge', 'edge'))
  t.throws(() => parseEdgePart(partOf('node0', 'node0'), ['edge']), /other nodes/)
  t.throws(() => parseEdgePart(partOf('edge', 'node0'), ['edge']), /other nodes/)
})

t.test('a timer is overdue 10 s after its time, unless it runs', async t => {
  const { machine, command } = opened(['CREATE TABLE a (b)'])
  const id = command((_db, { after }) => after(1_000, 'write'))
  const overdue = (nowMs: number, running = []) =>
    machine.timers.summary({ running, nowMs }).overdue
  t.strictSame([overdue(11_000), overdue(11_001), overdue(11_001, [{ id }])], [0, 1, 0])
})
