import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { play, type Scenario } from './world.ts'

/** A reduced scenario, as printed by `--shrink`, with the bug that it had found. */
interface Found extends Scenario {
  readonly claim: string
  /** the invariant that was violated */
  readonly broke: string
  /** the commit that fixed the bug */
  readonly fixed: string
}

const DIRECTORY = join(import.meta.dirname, 'scenarios')

for (const name of readdirSync(DIRECTORY).sort()) {
  const scenario = JSON.parse(readFileSync(join(DIRECTORY, name), 'utf8')) as Found
  t.test(scenario.claim, async t => {
    t.equal(play(scenario).violation, null, name)
  })
}
