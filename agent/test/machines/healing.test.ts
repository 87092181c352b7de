/** A leader that differs falls back on its own means only if no other voter is right. */
import { setImmediate as nextTurn } from 'node:timers/promises'
import t from 'tap'
import { fittest, Healing, isNobodyRight } from '../../src/machines/agent/upkeep/healing.ts'
import type { NodeMachines } from '../../src/types/machines.ts'

/** Each voter is `silent`, or has the states of `seats` and `votes`. The leader's `seats` differs. */
const CASES: readonly [voters: string[], heir: string | null, isAlone: boolean][] = [
  [[], null, true],
  [['running running', 'differs running'], 'n0', false],
  [['running down', 'running running'], 'n1', false],
  [['running down', 'differs running'], 'n0', false],
  [['starting running', 'differs running'], null, false],
  [['silent', 'differs running'], null, true],
  [['not-allowed not-allowed', 'down running'], null, true],
]

t.test('who is to lead, and when the leader has to help itself', async t => {
  for (const [others, ...expected] of CASES) {
    const voters = [...others, 'differs running'].map((text, at) => {
      const machines = text.split(' ').map((state, n) => ({ name: ['seats', 'votes'][n], state }))
      return { node: `n${at}`, report: text === 'silent' ? null : ({ machines } as NodeMachines) }
    })
    t.strictSame(
      [fittest(voters, ['seats']), isNobodyRight(voters, 'seats')],
      expected,
      others.join(', '),
    )
  }
})

/** The transfers of a leader that builds its database twice, if each ends as `kind`. */
async function handoversIf(kind) {
  let now = 0
  let tick = () => {}
  const clock = {
    now: () => now,
    every(_ms, run) {
      tick = run
      return () => {}
    },
  }
  const handovers = []
  const node = {
    status: () => ({ role: 'leader' }),
    transferLeadership: to => {
      handovers.push([now, to])
      return { kind }
    },
  }
  const api = { node, log: { warn() {} }, closing: new AbortController().signal }
  const machine = {
    state: '',
    records: { name: 'seats' },
    current: () => ({ head: { database: {} } }),
  }
  const responses = ['n1', 'n2'].map(id => ({
    nodes: [id],
    value: { machines: [{ name: 'seats', state: 'running' }] },
  }))
  new Healing(api, clock, { deployed: () => [{ machine }] }, { ask: async () => ({ responses }) })
  for (; now < 20_000; now += 1_000) {
    machine.state = now === 4_000 ? 'running' : 'starting'
    tick()
    await nextTurn()
  }
  return handovers
}

t.test('a leader hands over only if one build of its database takes long', async t => {
  t.strictSame(await handoversIf('done'), [[10_000, 'n1']])
})

t.test('after a failed transfer, one other voter is tried at once', async t => {
  t.strictSame(await handoversIf('failed'), [
    [10_000, 'n1'],
    [12_000, 'n2'],
  ])
})
