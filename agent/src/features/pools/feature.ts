/** Pools: health checks of their servers. Their kinds of rule are in `kinds.ts`. */
import { type Feature, untilStopping } from '../feature.ts'
import type { RuleBook } from '../rules/feature.ts'
import { startHealthChecks } from './health-checker.ts'
import { withdrawTunnels } from './old-tunnels.ts'

export const POOLS: Feature<null, RuleBook | null> = {
  routes: [],
  start(agent, book) {
    if (book === null) return null
    const { config, node, clock, logger } = agent
    untilStopping(agent, startHealthChecks({ book, node, clock, logger }))
    if (config.edge.socket !== null) void withdrawTunnels(config.edge.socket)
    return null
  },
}
