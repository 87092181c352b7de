import { existsSync, mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import { until } from '../../../scripts/lib/until.ts'
import { HeartbeatFiles, type Leadership } from '../../src/server/heartbeat-files.ts'

const START_MS = 1_767_225_600_250

function started(t: Test, socket = join(t.testdir(), 'agent.sock')) {
  const state = { ms: START_MS, leadership: { id: 'a', leader: 'a', forwards: true } as Leadership }
  const warnings: string[] = []
  let beat = () => {}
  const heartbeatFiles = new HeartbeatFiles({
    socket,
    leadership: () => state.leadership,
    clock: {
      now: () => state.ms,
      wallMs: () => state.ms,
      every(_, callback) {
        beat = callback
        return () => {}
      },
    },
    logger: { info() {}, warn: (_, message) => void warnings.push(`${message}`), error() {} },
  })
  const directory = `${socket}.signs`
  const shows = (path: string) => existsSync(join(directory, path))
  const untilShown = (path: string) =>
    until(path, () => {
      beat()
      return shows(path)
    })
  return { signs: heartbeatFiles, state, directory, shows, untilShown, warnings }
}

t.test(
  'the links reach from a second ago to less than 2 s ahead, and follow the clock',
  async t => {
    const { state, directory, untilShown } = started(t)
    const links = () => readdirSync(directory).filter(name => name !== 'now')
    const slots = ['599.0', '599.5', '600.0', '600.5', '601.0', '601.5']
    t.same(
      links(),
      slots.map(slot => `1767225${slot}`),
    )
    state.ms += 500
    await untilShown('1767225602.0/on')
    t.equal(links()[0], '1767225599.5')
    state.ms -= 3_600_000
    await untilShown('1767222002.0/on')
    t.equal(links().length, slots.length, 'also after the clock was set back')
  },
)

t.test('one sign says where writes go', async t => {
  const { state, directory, untilShown } = started(t)
  for (const [leader, forwards, sign] of [
    ['a', true, 'leads'],
    ['b', true, 'forwards'],
    ['b', false, 'to.b'],
    [null, true, 'unknown'],
  ] as const) {
    state.leadership = { id: 'a', leader, forwards }
    await untilShown(`1767225600.0/${sign}`)
    t.same(readdirSync(join(directory, 'now')).sort(), ['on', sign].sort())
  }
})

t.test('deleted signs come back, and an agent that stops leaves none', async t => {
  const { signs: heartbeatFiles, state, directory, untilShown, shows } = started(t)
  rmSync(directory, { recursive: true })
  state.ms += 500
  await untilShown('1767225600.5/leads')
  heartbeatFiles.remove()
  t.notOk(shows(''))
})

t.test('an agent that cannot write signs says so once, and tries again', async t => {
  const parent = join(t.testdir(), 'run')
  writeFileSync(parent, '')
  const { state, untilShown, warnings } = started(t, join(parent, 'agent.sock'))
  t.equal(warnings.filter(line => line.includes('cannot write')).length, 1)
  rmSync(parent)
  mkdirSync(parent)
  state.ms += 10_000
  await untilShown('1767225610.0/on')
})
