import t from 'tap'
import { SystemClock } from '../../../src/lib/os/clock.ts'
import { clockProblems } from '../../../src/platform/conditions.ts'
import { NOTICE } from '../../../src/store/api/notices.ts'
import { decodeEnvelope } from '../../../src/store/node/envelope.ts'
import { VoterClocks } from '../../../src/store/node/voter-clocks.ts'
import { InProcessCluster } from './in-process-cluster.ts'

const START = Date.UTC(2027, 0)
const HOUR = 3_600_000
const IN_1970 = -START
/** Down, cut off, or of a release that does not respond. */
const SILENT = null

/** Members whose clocks are off by `state.offsets`. The first one is observed. */
function members(
  offsets,
  { voters = offsets.map((_, at) => at), storedTimeMs = START - 60_000 } = {},
) {
  const state = { offsets, now: 0 }
  const sent = []
  const nodes = offsets.map((_, at) => {
    const options = {
      identity: { nodeId: `${at}` },
      machine: { storedTimeMs },
      clock: {
        now: () => state.now + 777 * at,
        wallMs: () => START + state.now + state.offsets[at],
      },
      transport: { notify: (to, notice) => sent.push({ from: `${at}`, to, notice }) },
    }
    return new VoterClocks(options, () => voters.map(String))
  })
  const [first] = nodes
  const deliver = delayMs => {
    state.now += delayMs
    for (const { from, to, notice } of sent.splice(0))
      if (state.offsets[to] !== SILENT) nodes[to].onNotice(from, notice)
  }
  const exchange = (questionMs = 0, answerMs = 0) => {
    state.now += 6_000
    first.tick()
    deliver(questionMs)
    deliver(answerMs)
  }
  /** To a tenth of a second. */
  const error = () => 100 * Math.round((first.time.ms() - START - state.now) / 100) + 0
  return { state, first, exchange, error }
}

/** The clocks, and the error of the first member's time after a jump to them, and after a boot with them. */
const CASES = [
  ['all are right', [0, 0, 0], 0, 0],
  ['it is ahead', [2 * HOUR, 0, 0], 0, 0],
  ['it is a little ahead', [500, 0, 0], 0, 0],
  ['it is in 1970', [IN_1970, 0, 0], 0, 0],
  ['another is ahead', [0, HOUR, 0], 0, 0],
  ['two are wrong in both directions', [HOUR, -HOUR, 0], 0, 0],
  ['it is ahead, and one is silent', [HOUR, 0, SILENT], 0, 0],
  ['it is in 1970, and one is silent', [IN_1970, 0, SILENT], 0, 0],
  ['the other of two is ahead', [0, HOUR], 0, 0],
  ['the other of two is in 1970', [0, IN_1970], 0, 0],
  ['two of four are ahead', [HOUR, HOUR, 0, 0], 0, 0],
  ['two of five are ahead', [HOUR, HOUR, 0, 0, 0], 0, 0],
  ['two of five are ahead, and two are silent', [HOUR, HOUR, 0, SILENT, SILENT], 0, 0],
  ['it is ahead, and all others are silent', [HOUR, SILENT, SILENT], 0, HOUR],
  ['a majority is ahead', [0, HOUR, HOUR], HOUR, HOUR],
  ['all are set back', [-HOUR, -HOUR, -HOUR], -HOUR, -HOUR],
  ['the only voter is ahead', [HOUR], HOUR, HOUR],
]

for (const [name, offsets, afterJump, afterBoot] of CASES) {
  t.test(name, async t => {
    const right = offsets.map(() => 0)
    const { state, exchange, error } = members(right)
    exchange()
    state.offsets = offsets
    t.equal(error(), 0, 'between the jump and the next exchange')
    exchange()
    t.equal(error(), afterJump, 'after the exchange')
    state.offsets = right
    exchange()
    t.equal(error(), 0, 'after the correction')

    const booted = members(offsets)
    booted.exchange()
    t.equal(booted.error(), afterBoot, 'after a boot')
  })
}

t.test('only the clocks of voters count', async t => {
  const { first, exchange, error } = members([HOUR, HOUR, 0], { voters: [2] })
  first.ask('1')
  exchange()
  t.equal(error(), 0)
})

t.test('a new cluster does not begin in 1970', async t => {
  const { exchange, error } = members([0, IN_1970], { storedTimeMs: 0 })
  exchange()
  t.equal(error(), 0)
})

t.test('slow and broken notices move nothing', async t => {
  const { first, exchange, error } = members([HOUR, 0, 0])
  exchange()
  exchange(60_000, 0)
  t.equal(error(), 0)
  exchange(0, 60_000)
  t.equal(error(), 0)
  for (const from of ['1', '2'])
    for (const length of [0, 9, 16])
      first.onNotice(from, Uint8Array.of(NOTICE.clockAnswer, ...Buffer.alloc(length, 255)))
  t.equal(error(), 0)
})

t.test('a node with the right time reports another clock only if no majority decides', async t => {
  for (const [offsets, disputedBy] of [
    [[0, HOUR, 0], []],
    [[0, HOUR], ['1']],
    [[0, SILENT, SILENT], []],
  ]) {
    const { first, exchange } = members(offsets)
    exchange()
    t.strictSame(first.status(), { offsetMs: 0, storedAheadMs: 0, disputedBy })
  }
})

t.test('a clock is blamed only if a majority agrees on another time', async t => {
  for (const [offsets, expected] of [
    [[HOUR, 0, 0], /^its clock is .* ahead of the cluster's time$/],
    [[HOUR, 0, SILENT], /that of 1, .* cannot tell which clock is right.* ahead of/],
    [[0, HOUR, SILENT], /cannot tell which clock is right.* its own clock$/],
    [[-HOUR, 0, HOUR], /that of 1, 2, .* cannot tell which clock is right.* behind/],
    [[HOUR, HOUR, 0, 0], /that of 2, 3, .* cannot tell/],
  ]) {
    const { first, exchange } = members(offsets)
    exchange()
    t.match(clockProblems(first.status())[0].detail, expected, offsets.join())
  }
})

t.test(
  'a write that arrives before the first election gets no time that a majority contradicts',
  async t => {
    // Whoever wins, its clock was a day ahead when the write arrived.
    let offsetMs = 0
    const clockOf = () => Object.assign(new SystemClock(), { wallMs: () => Date.now() + offsetMs })
    const cluster = await InProcessCluster.start(3, { clockOf, leaderWaitMs: 30_000 })
    t.teardown(() => cluster.stop())
    offsetMs = 24 * HOUR
    const writes = cluster.replicas.map(({ node }) => node.propose(Buffer.from('early')))
    offsetMs = 0
    const outcomes = await Promise.all(writes)
    const at = outcomes.findIndex(({ kind }) => kind === 'applied')
    const { index } = outcomes[at].position
    const [entry] = await cluster.replicas[at].log.read(index, index, 1024)
    t.ok(Math.abs(decodeEnvelope(entry.payload).timeMs - Date.now()) < HOUR)
  },
)
