/** B17 for voters that have not all met. The random runs leave these schedules out, since there all first voters know each other. */
import t from 'tap'
import { drawFaultMix, ELECTION_TICKS } from './fault-mix.ts'
import type { SimulatedNode } from './node.ts'
import { must } from './violation.ts'
import { play, type Stage } from './world.ts'

const SEEDS = 5
const PATIENCE = 30 * ELECTION_TICKS

function leads({ up, raft }: SimulatedNode): boolean {
  return up && raft.state.role.kind === 'leader'
}

function wait({ tick }: Stage, ticks: number, isDone = () => false): boolean {
  for (let left = ticks; left > 0 && !isDone(); left--) tick()
  return isDone()
}

/** Returns the leader that has answered the write. */
function write(stage: Stage, among: readonly SimulatedNode[]): SimulatedNode {
  wait(stage, PATIENCE, () => among.some(leads))
  wait(stage, 5 * ELECTION_TICKS)
  const leader = among.find(leads)
  must(leader !== undefined, 'Live: a voter that starts late votes')
  const id = stage.clients.propose(leader, 1)
  must(
    wait(stage, PATIENCE, () => stage.clients.isAnswered(id)),
    'Live: a write is answered',
  )
  return leader
}

interface Variant {
  /** The absent voter is paused, and still takes itself for the leader when it returns. */
  readonly isPaused?: boolean
  readonly restartsWiped?: boolean
  readonly isNeverRefused?: boolean
}

/** `late` first starts while `absent` is away, and then loses its disk. Only `witness` has met it. */
function loseDisk(stage: Stage, { isPaused, restartsWiped, isNeverRefused }: Variant): void {
  const [a, b, late] = stage.nodes
  late.crash()
  stage.separate(late, [a, b])
  const absent = write(stage, [a, b])
  const witness = absent === a ? b : a
  if (isPaused) absent.pause()
  else absent.crash()
  stage.separate(absent, [witness, late])
  late.restart()
  write(stage, [witness, late])

  late.crash()
  late.wipe()
  if (isNeverRefused) witness.crash()
  late.restart()
  wait(stage, PATIENCE)
  if (witness.up) witness.crash()
  if (restartsWiped) {
    late.crash()
    late.restart()
  }

  stage.separate(witness, [absent, late])
  if (isPaused) absent.resume()
  else absent.restart()
  stage.clients.propose(absent, 1)
  wait(stage, PATIENCE)
  must(!leads(absent) && !leads(late), 'B17: nobody leads without the witness')
}

function violationOf(seed: number, variant: Variant): string | null {
  const drawn = drawFaultMix(seed, 3)
  const mix = { ...drawn, membership: { ...drawn.membership, spares: 0, identify: true } }
  return play({ seed, mix, schedule: stage => loseDisk(stage, variant) }).violation
}

const SAFE: Readonly<Record<string, Variant>> = {
  'does not elect a voter that has never met it': {},
  'remembers the refusal after a restart': { restartsWiped: true },
  'does not help a deposed leader to commit': { isPaused: true },
}
for (const [name, variant] of Object.entries(SAFE)) {
  t.test(`a wiped voter ${name}`, async t => {
    for (let seed = 0; seed < SEEDS; seed++) t.equal(violationOf(seed, variant), null)
  })
}

t.test('the case that remains: a wiped voter that nobody has refused votes', async t => {
  t.match(
    violationOf(0, { isNeverRefused: true }),
    /Election Safety|Leader Completeness|Log Matching/,
  )
})
