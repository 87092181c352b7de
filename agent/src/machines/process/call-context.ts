/** What a request needs of its process. The simulation of requests gives it a model of each part that does I/O. */
import type { Clock } from '../../lib/os/clock.ts'
import type { OpenRoutes } from '../shared/open-routes.ts'
import type { PassedResponse } from '../shared/protocol.ts'
import type { AgentLink } from './agent-link.ts'
import type { Barriers } from './barriers.ts'
import type { Runner } from './runner.ts'
import type { RouteSteps } from './turns/route-steps.ts'
import type { WatchedQueries } from './watching/watched-queries.ts'

export interface CallContext {
  readonly agent: Pick<AgentLink, 'view' | 'call' | 'tell' | 'findings' | 'ownBatches'>
  readonly clock: Pick<Clock, 'immediate'>
  readonly runner: Pick<Runner, 'query' | 'propose' | 'recall' | 'admits'>
  readonly steps: Pick<RouteSteps, 'turn'>
  readonly barriers: Barriers
  readonly watched: Pick<WatchedQueries, 'add'>
  readonly openRoutes: OpenRoutes<object>
  /** A deployment waits for the open routes, so no further one may begin. */
  readonly isDraining: boolean
  send(response: PassedResponse): void
}
