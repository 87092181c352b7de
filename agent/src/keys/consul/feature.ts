/**
 * Lets Consul's clients and tools use the store: this feature serves Consul's HTTP API for keys,
 * transactions, sessions and cluster status. Errors are plain text, as in Consul; see
 * `platform/http/consul-errors.ts`.
 */
import type { Feature } from '../../server/feature.ts'
import { AGENT_ROUTES } from './agent-routes.ts'
import { KV_ROUTES } from './routes.ts'
import { SESSION_ROUTES } from './session-routes.ts'

export const CONSUL: Feature<null> = { routes: [...KV_ROUTES, ...SESSION_ROUTES, ...AGENT_ROUTES] }
