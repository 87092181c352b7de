/**
 * Checks once whether some backends respond, for commands that want to know that before they change
 * a pool or a site. The check normally runs on an agent, because the gateways may reach other
 * networks than the host of the command line.
 */
import { answerError, jsonRequest, parseBody } from '../../../cli/client.ts'
import type { Context } from '../../../cli/context.ts'
import { type BackendProbe, probeBackends } from '../probe.ts'
import { PROBE_PATH, type SiteCheck } from '../schema.ts'

/**
 * Asks the agent to check the backends. In two cases, the command checks the backends from its
 * own host instead:
 * - The token is not an admin's (403).
 * - The command is a preview, and the pool is not limited to a group of gateways.
 */
export async function probe(
  context: Context,
  servers: readonly string[],
  { check, group }: { readonly check?: SiteCheck | undefined; readonly group?: string | undefined },
): Promise<readonly BackendProbe[]> {
  if (context.preview && group === undefined) return probeBackends(servers, check)

  const request = jsonRequest('POST', PROBE_PATH, { servers, check, group })
  // The request is a POST, but changes nothing. `mayWrite` lets even a preview send it, and
  // `repeatable` allows a retry.
  const response = await context.client
    .with({ mayWrite: true })
    .send({ ...request, repeatable: true })
  if (response.status === 403) return probeBackends(servers, check)
  if (response.status !== 200) throw answerError(response)
  return parseBody<{ servers: BackendProbe[] }>(response).servers
}
