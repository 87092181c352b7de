/** Runs one seed, and judges it. time.ts must have been imported first. */

import { Chance } from '../../raft/simulation/chance.ts'
import { check } from '../promises/checker.ts'
import { aimScenario } from './aimed.ts'
import { drawScenario } from './drawn.ts'
import { brokenRules } from './rules.ts'
import { World } from './world.ts'

let present: World | null = null
process.on('unhandledRejection', error => present?.recorder.noteError(error))

export async function simulate(
  seed: number,
  tellsStory: boolean,
): Promise<{ readonly violations: readonly string[]; readonly world: World }> {
  const chance = new Chance(seed, 'scenario')
  const scenario = seed % 3 === 0 ? drawScenario(chance) : aimScenario(chance)
  const world = new World(seed, scenario, tellsStory)
  present = world
  const history = await world.run()
  const broken = check(history).map(({ promise, what }) => `${promise}: ${what}`)
  const violations = [...world.recorder.errors, ...broken, ...brokenRules(world, history)]
  return { violations, world }
}
