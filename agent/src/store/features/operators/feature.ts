/**
 * Shows in `/status` and `/metrics` which local users were refused because they are not operators.
 * An operator is a user of this host who may change the cluster without a token.
 * `refused-callers.ts` has the overview.
 */
import { z } from 'zod'
import { cameThroughGateway } from '../../../framework/http/access.ts'
import type { Feature } from '../feature.ts'
import { RefusedCallers, type RefusedCallersOptions, refusedCaller } from './refused-callers.ts'

export type { RefusedCaller } from './refused-callers.ts'

export const OPERATORS = {
  routes: [],
  start: ({ config, ledger }, requiresTokens) =>
    new RefusedCallers({ config, ledger, requiresTokens }),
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
    }),
    of: (callers, { incoming }) => ({
      // Clients that come through nginx must not learn the names of this host's users.
      problems: cameThroughGateway(incoming) ? [] : callers.problems(),
    }),
  },
  metrics: (callers, into) =>
    into.gauge(
      'refused_local_users',
      'Users of this host who were recently refused because they are not operators.',
      callers.problems().length,
    ),
} satisfies Feature<RefusedCallers, RefusedCallersOptions['requiresTokens']>
