/** `/v1/pools/probe`: a command may run on a host that cannot reach the servers, so an agent asks them. */
import { z } from 'zod'
import { THROUGH_GATEWAY } from '../../http/operation.ts'
import { FOR_ADMINS, type RouteOf, route } from '../../http/route.ts'
import { SERVERS_MAX } from '../../platform/pools/api-types.ts'
import { SERVER_ADDRESS } from './addresses.ts'
import { probeServers } from './probe.ts'
import { checkSchema, PROBE_PATH } from './schema.ts'

const question = z.strictObject({
  servers: z.array(SERVER_ADDRESS).max(SERVERS_MAX),
  check: checkSchema.optional().describe('Without it, a server passes if it accepts a connection.'),
})

const answer = z.strictObject({
  servers: z.array(
    z.strictObject({ address: z.string(), passed: z.boolean(), detail: z.string() }),
  ),
})

export const POOL_ROUTES: readonly RouteOf<object>[] = [
  route(`POST ${PROBE_PATH}`, {
    ...FOR_ADMINS,
    name: 'pools-probe',
    needsKeys: true,
    forPage: true,
    tag: 'cluster',
    summary: 'Check servers once, from this member. Nothing is stored.',
    body: { schema: question },
    reply: { description: 'The results, in the same order.', schema: answer },
    responses: THROUGH_GATEWAY,
    examples: [{ name: 'a closed port', body: { servers: ['127.0.0.1:1'] }, status: 200 }],
    handle: async (_, { body }) => ({ servers: await probeServers(body.servers, body.check) }),
  }),
]
