/** All cases of pools and canaries, for either way. Import it inside `withEdgeNginx`. */
import type { Test } from 'tap'
import * as failures from './pool-failures.ts'
import { startPoolFleet } from './pool-fleet.ts'
import * as pools from './pools.ts'

const CASES = {
  'weights and states': pools.weightsAndStates,
  'keepalive connections': pools.keptConnections,
  'with other features of nginx': pools.otherFeatures,
  'mistakes are refused': pools.mistakes,
  canaries: pools.canaries,
  'a server that refuses connections': failures.refusingServer,
  'a server that drops requests': failures.droppingServer,
  'nginx reloads and restarts': failures.restarts,
  'health checks, while agents die': failures.healthChecks,
}

export function testPools(t: Test, way: 'live' | 'compiled'): void {
  t.test(`pools and canaries on the ${way} way`, async t => {
    t.setTimeout(500_000)
    const fleet = await startPoolFleet(t, way === 'compiled')
    for (const [name, run] of Object.entries(CASES)) {
      await t.test(name, { timeout: 120_000 }, t => run(t, fleet))
    }
    for (const { nginx } of fleet.nodes) t.notMatch(nginx.log('error'), /js exception|\[alert\]/)
  })
}
