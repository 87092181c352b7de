/** The rows of `agent/docs/limits.md` about edges, for `limits.test.ts`. */
import { constantIn, count } from './source-figures.ts'

export const EDGES = {
  '[edges](edges.md), and uses of a join token for them': count(
    constantIn('platform/edges/roster.ts', 'EDGES_MAX'),
  ),
  'edges, with another state machine than keys and values': count(
    constantIn('platform/edges/roster.ts', 'EDGES_IN_LEDGER_MAX'),
  ),
  'edges that one request adds': count(constantIn('platform/edges', 'EDGES_PER_REQUEST_MAX')),
  'edges that wait to join at one voter': count(constantIn('features/enrolment', 'WAITING_MAX')),
}
