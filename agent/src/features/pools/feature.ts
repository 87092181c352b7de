/** Pools: health checks of their servers. Their kinds of rule are in `kinds.ts`. */
import { refuse } from '../../http/reply.ts'
import { type Feature, untilStopping } from '../feature.ts'
import type { RuleBook } from '../rules/feature.ts'
import { startHealthChecks } from './health-checker.ts'
import { withdrawTunnels } from './old-tunnels.ts'
import { POOL_ROUTES } from './routes.ts'

export { parseServerWord } from './addresses.ts'
export { CANARY, HEALTH, POOL, REGISTERED } from './kinds.ts'
export type { Pool, PoolServer } from './schema.ts'
export { serverStatuses, serversOfPool } from './status.ts'

export const POOLS: Feature<object, RuleBook | null> = {
  routes: POOL_ROUTES,
  start(agent, book) {
    if (book === null) return null
    const { config, node, clock, logger } = agent
    untilStopping(agent, startHealthChecks({ book, node, clock, logger }))
    if (config.edge.socket !== null) void withdrawTunnels(config.edge.socket)
    return {}
  },
  off: refuse(501, 'NO_KEYS', 'this agent stores no pools'),
}
