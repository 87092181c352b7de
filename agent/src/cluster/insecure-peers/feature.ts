/**
 * Reports the setting `peer_insecure` as a problem, in `/status` and as a metric. The field, the
 * metric and the alert call such a risk an "opening".
 */

import { z } from 'zod'
import { cameThroughGateway } from '../../platform/http/access.ts'
import type { Feature } from '../../server/feature.ts'
import type { FeatureProblem } from '../../types/problems.ts'

const opening = z.object({
  name: z.string(),
  risk: z.string().describe('What an intruder could do.'),
  remedy: z.string().describe('How to remove the risk.'),
})

const PEER_INSECURE: FeatureProblem = {
  name: 'peer_insecure',
  risk: 'Whoever reaches the ports of an agent can change the cluster and its data.',
  remedy: 'Replace the setting peer_insecure by peer_tls on every node.',
}

export const INSECURE_PEERS = {
  routes: [],
  start: ({ config }): readonly FeatureProblem[] => (config.peersOpen ? [PEER_INSECURE] : []),
  status: {
    field: 'openings',
    schema: z
      .object({ problems: z.array(opening).optional() })
      .describe('Reports the setting `peer_insecure`. Empty if the request came through nginx.'),
    of: (problems, { incoming }) => (cameThroughGateway(incoming) ? {} : { problems }),
  },
  metrics(problems, into) {
    const help = '1 while this node has the setting peer_insecure.'
    into.gauges({ name: 'opening_open', help, labels: ['name'] }, [
      [problems.length, { name: PEER_INSECURE.name }],
    ])
  },
} satisfies Feature<readonly FeatureProblem[]>
