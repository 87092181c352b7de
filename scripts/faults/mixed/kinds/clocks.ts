import type { StartFault } from '../fault-targets.ts'

const HOUR_S = 3_600
const JUMPS_S: readonly number[] = [-24 * HOUR_S, -HOUR_S, -30, 30, HOUR_S, 24 * HOUR_S]

/** Changes the wall clock of a node, and corrects it again. */
export const clockJump: StartFault = async targets => {
  const { clocks, chance } = targets
  if (clocks === null) return null
  const node = chance.oneOf(targets.agents.hosts)
  const seconds = chance.oneOf(JUMPS_S)
  clocks.set(node, seconds)
  return {
    what: `the clock of ${node.id} is ${seconds} s off`,
    heal: async () => clocks.set(node, 0),
  }
}
