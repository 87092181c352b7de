/** The health of one gateway, by what it reports. Pure. */
import type { Health } from '../../../model/traffic/api-types.ts'
import type { Part } from '../part.ts'

export interface Verdict {
  readonly health: Health
  readonly cause: string
}

export type Findings = Pick<Part, 'node' | 'nginx' | 'hasNginx' | 'problems' | 'failingServers'>

export const OK: Verdict = { health: 'ok', cause: '' }
export const is = (health: Health, cause: string): Verdict => ({ health, cause })

export function gatewayVerdict(member: Findings): Verdict {
  if (!member.hasNginx) return is('off', 'it has no nginx')
  const find = (alert: string) => member.problems.find(problem => problem.alert === alert)
  const down = find('RaftNginxNginxDown')
  const lack = find('RaftNginxSiteNotServed')
  if (down !== undefined) return is('failing', down.detail)
  if (lack !== undefined) return is('degraded', lack.detail)
  return member.nginx === 'up' ? OK : is('unknown', 'its agent does not reach its nginx')
}
