/**
 * Checks once whether some backends respond, for commands that want to know that before they change
 * a pool or a site. The check normally runs on an agent, because the gateways may reach other
 * networks than the host of the command line.
 */
import { answerError, jsonRequest, parseBody } from '../../../../cli/client.ts'
import type { Context } from '../../../../cli/context.ts'
import { probeServers, type ServerProbe } from '../probe.ts'
import { PROBE_PATH, type SiteCheck, withoutSiteRequest } from '../schema.ts'

/**
 * Asks the agent to check the backends. In three cases, the command checks the backends from its
 * own host instead:
 * - The agent is too old to have the route (404).
 * - The token is not an admin's (403).
 * - The command is a preview, and the pool is not limited to a group of gateways.
 */
export async function probe(
  context: Context,
  servers: readonly string[],
  { check, group }: { readonly check?: SiteCheck | undefined; readonly group?: string | undefined },
): Promise<readonly ServerProbe[]> {
  if (context.preview && group === undefined) return probeServers(servers, check)

  const request = jsonRequest('POST', PROBE_PATH, { servers, check, group })
  // The request is a POST, but changes nothing. `mayWrite` lets even a preview send it, and
  // `repeatable` allows a retry.
  const response = await context.client
    .with({ mayWrite: true })
    .send({ ...request, repeatable: true })
  if (response.status === 404 || response.status === 403) return probeServers(servers, check)

  // `check.request` has the headers with which a site sends requests to the backends. An older
  // agent refuses that field, so the check is repeated without it.
  if (response.status === 400 && check?.request)
    return probe(context, servers, { check: withoutSiteRequest(check), group })
  if (response.status !== 200) throw answerError(response)
  return parseBody<{ servers: ServerProbe[] }>(response).servers
}
