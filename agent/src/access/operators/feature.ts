/**
 * Shows in `/status` and `/metrics` which local users were refused because they are not operators.
 * `/status` also names the clients that were refused for lack of a token.
 * An operator is a user of this host who may change the cluster without a token.
 * `refused-callers.ts` has the overview.
 */
import { z } from 'zod'
import { cameThroughGateway } from '../../platform/http/access.ts'
import { REFUSAL_HOURS, REFUSED_USERS_MAX } from '../../platform/http/refused-users.ts'
import { seesWholeCluster } from '../../platform/http/visible-report.ts'
import type { Feature } from '../../server/feature.ts'
import {
  RefusedCallers,
  type RefusedCallersOptions,
  refusedCaller,
  refusedClient,
} from './refused-callers.ts'

export type { RefusedClient } from './refused-callers.ts'

export const OPERATORS = {
  routes: [],
  start: ({ config }, requiresTokens) => new RefusedCallers({ config, requiresTokens }),
  // `serving` is called once the HTTP server listens. `hostUsers` is that server's record of local
  // users and their refusals.
  serving: (callers, api) => callers.watch(api.hostUsers),
  status: {
    field: 'operators',
    schema: z.object({
      problems: z
        .array(refusedCaller)
        .describe(
          'Local users who were refused because they are not operators. Empty if the request came through nginx.',
        ),
      refusedClients: z
        .array(refusedClient)
        .describe(
          `The last ${REFUSED_USERS_MAX} clients that this node has refused for lack of a valid token, within ${REFUSAL_HOURS} hours. Only for monitors and admins, on the agent's own port.`,
        ),
    }),
    of: (callers, { incoming, caller }) => ({
      // Clients that come through nginx must not learn the names of this host's users.
      problems: cameThroughGateway(incoming) ? [] : callers.problems(),
      refusedClients: seesWholeCluster({ incoming, caller }) ? callers.clients() : [],
    }),
  },
  metrics: (callers, into) =>
    into.gauge(
      'refused_local_users',
      'Users of this host who were recently refused because they are not operators.',
      callers.problems().length,
    ),
} satisfies Feature<RefusedCallers, RefusedCallersOptions['requiresTokens']>
