/**
 * Runs seeds of the simulator, of which some are the same in every run. At full size they are 2,000, and must
 * reach all states in coverage.ts.
 */

import { join } from 'node:path'
import t from 'tap'
import { runChild } from '../../child.ts'
import { seedOf } from '../../seed.ts'
import { IS_SHORT_RUN, sized } from '../../tier.ts'
import { STATES } from './coverage.ts'

const RUN = join(import.meta.dirname, 'run.ts')
const PART = sized(50, 500)
const FIXED_PARTS = 1
const DRAWN_PARTS = sized(1, 3)
/** Above the fixed seeds, also those of simulation.test.ts. */
const DRAWN_MIN = 500
const WORKERS = 2

interface Report {
  readonly events: number
  readonly violations: number
  readonly reached: Readonly<Record<string, number>>
}

t.setTimeout(600_000)

t.test(`${PART * (FIXED_PARTS + DRAWN_PARTS)} seeds keep all invariants`, async t => {
  const drawn = DRAWN_MIN + seedOf(t)
  t.comment(`seeds 0 to ${PART * FIXED_PARTS - 1}`)
  t.comment(`seeds ${drawn} to ${drawn + PART * DRAWN_PARTS - 1}`)
  const firsts = Array.from({ length: FIXED_PARTS + DRAWN_PARTS }, (_, at) =>
    at < FIXED_PARTS ? at * PART : drawn + (at - FIXED_PARTS) * PART,
  )
  const reports: Report[] = []
  const work = async (): Promise<void> => {
    for (let first = firsts.shift(); first !== undefined; first = firsts.shift()) {
      const { code, output } = await runChild([
        ...[RUN, '--seed', `${first}`, '--seeds', `${PART}`, '--json'],
      ])
      t.equal(code, 0, `seeds from ${first}`)
      const lines = output.trimEnd().split('\n')
      for (const line of lines.slice(1, -1)) t.comment(line)
      reports.push(JSON.parse(lines.at(-1) ?? '{}') as Report)
    }
  }
  await Promise.all(Array.from({ length: WORKERS }, work))
  t.comment(`${reports.reduce((sum, { events }) => sum + events, 0)} events`)
  if (IS_SHORT_RUN) return
  t.strictSame(
    STATES.filter(state => reports.every(({ reached }) => (reached[state] ?? 0) === 0)),
    [],
    'states never reached',
  )
})
