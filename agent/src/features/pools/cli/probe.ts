/** Checks backends once, for a command. */
import { answerError, jsonRequest, parseBody } from '../../../cli/client.ts'
import type { Context } from '../../../cli/context.ts'
import { probeServers, type ServerProbe } from '../probe.ts'
import { PROBE_PATH, type SiteCheck, withoutRequest } from '../schema.ts'

/**
 * Has the agent check the backends. This host checks them itself if the agent is too old, if the
 * token is not an admin's, or in a preview, unless only a group reaches the backends.
 */
export async function probe(
  context: Context,
  servers: readonly string[],
  { check, group }: { readonly check?: SiteCheck | undefined; readonly group?: string | undefined },
): Promise<readonly ServerProbe[]> {
  if (context.preview && group === undefined) return probeServers(servers, check)
  const request = jsonRequest('POST', PROBE_PATH, { servers, check, group })
  const answer = await context.client
    .with({ mayWrite: true })
    .send({ ...request, repeatable: true })
  if (answer.status === 404 || answer.status === 403) return probeServers(servers, check)
  if (answer.status === 400 && check?.request)
    return probe(context, servers, { check: withoutRequest(check), group })
  if (answer.status !== 200) throw answerError(answer)
  return parseBody<{ servers: ServerProbe[] }>(answer).servers
}
