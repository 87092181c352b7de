/**
 * The agent's entry point for `raft-nginx secure`. It reports the insecure legacy permissions
 * ("openings") that are open, in `/status` and as metrics, and serves the routes that close them.
 * `openings.ts` has the overview.
 */

import { untilStopping } from '../../../framework/feature.ts'
import { cameThroughGateway } from '../../../framework/http/access.ts'
import { refuse } from '../../../framework/http/reply.ts'
import { LedgerRefused } from '../../../framework/platform/ledger.ts'
import { type Circumstances, OPENING_NAMES, SECURED } from '../../../framework/platform/openings.ts'
import { messageOf } from '../../../shared/lib/error-message.ts'
import type { Agent, Feature } from '../feature.ts'
import { ownOpenings } from './api-types.ts'
import { Openings } from './openings.ts'
import { OPENING_ROUTES } from './routes.ts'

const RETRY_MS = 250

export const SECURE = {
  routes: OPENING_ROUTES,
  start(agent, circumstances): Openings {
    const { config, gather, ledger, machine } = agent
    // The kind `keys` is the key-value store, as opposed to a plugin's state machine.
    const hasKeys = machine.kind === 'keys'
    // `circumstances` returns the facts that decide whether a permission matters, such as whether
    // tokens are on.
    const openings = new Openings({ config, gather, ledger, hasKeys, circumstances })
    // `startsSecure` is the value of the setting `secure` in this node's configuration.
    if (ledger.startsSecure) storeSettingAsLeader(agent, openings)
    return openings
  },
  off: refuse(503, 'NOT_SERVING', 'this agent does not manage legacy permissions'),
  // If the ledger refuses a write, the route responds with 409.
  replyFor: error =>
    error instanceof LedgerRefused ? refuse(409, 'BAD_CHANGE', error.message) : null,
  status: {
    field: 'openings',
    schema: ownOpenings.partial().describe('Empty if the request came through nginx.'),
    // Clients that come through nginx must not learn which permissions are open.
    of: (openings, { incoming }) => (cameThroughGateway(incoming) ? {} : openings.ownStatus()),
  },
  metrics(openings, into) {
    const open = openings.problems().map(({ name }) => name)
    const help = '1 while this insecure legacy permission is open and affects this node.'
    into.gauges(
      { name: 'opening_open', help, labels: ['name'] },
      [...new Set([...OPENING_NAMES, ...open])].map(name => [
        Number(open.includes(name)),
        { name },
      ]),
    )
  },
} satisfies Feature<Openings, () => Circumstances>

/**
 * Copies this node's setting `secure` into the ledger, a small replicated table in Raft's
 * configuration, so that the setting applies to the whole cluster. Only the leader can write to the
 * ledger. So this function checks periodically whether this node is the leader, and stops once any
 * node has stored its setting.
 */
function storeSettingAsLeader(agent: Agent, openings: Openings): void {
  const { node, ledger, clock, logger } = agent
  let isStoring = false
  const stop = clock.every(RETRY_MS, () => {
    // The ledger has the entry `SECURED` once a node's setting, or a change by `raft-nginx secure`,
    // has been stored.
    if (ledger.get(SECURED) !== null) return stop()
    if (isStoring || node.status().role !== 'leader') return
    isStoring = true
    void openings
      .storeSetting()
      .catch(error =>
        logger.warn(
          {},
          `the setting "secure" is not stored in the cluster yet, so legacy permissions may still be open on other nodes: ${messageOf(error)}`,
        ),
      )
      .finally(() => {
        isStoring = false
      })
  })
  untilStopping(agent, stop)
}
