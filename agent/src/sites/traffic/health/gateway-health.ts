/**
 * Derives the health of one gateway from the problems that it reports, for the column `health` of
 * `top`. A gateway is `failing` if its nginx is down, and `degraded` if it does not serve some
 * site.
 */
import type { Health } from '../../model/traffic/api-types.ts'
import type { GatewayPart } from '../part.ts'

/** The value of the column `health`, with its cause. The cause is empty if the health is `ok`. */
export interface Verdict {
  readonly health: Health
  readonly cause: string
}

/**
 * The fields that describe a gateway's health, from its response to a traffic query
 * (`GatewayPart`). `hasNginx` says whether the host is meant to have an nginx, and `nginx` is that
 * nginx's current state. `failingServers` lists failing backends.
 */
export type GatewayHealthReport = Pick<
  GatewayPart,
  'node' | 'nginx' | 'hasNginx' | 'problems' | 'failingServers'
>

export const OK: Verdict = { health: 'ok', cause: '' }
export const healthVerdict = (health: Health, cause: string): Verdict => ({ health, cause })

export function gatewayVerdict(gateway: GatewayHealthReport): Verdict {
  if (!gateway.hasNginx) return healthVerdict('off', 'it has no nginx')
  const find = (alert: string) => gateway.problems.find(problem => problem.alert === alert)
  const down = find('RaftNginxNginxDown')
  const notServed = find('RaftNginxSiteNotServed')
  if (down !== undefined) return healthVerdict('failing', down.detail)
  if (notServed !== undefined) return healthVerdict('degraded', notServed.detail)
  return gateway.nginx === 'up'
    ? OK
    : healthVerdict('unknown', 'its agent does not reach its nginx')
}
