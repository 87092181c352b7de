/** What keeps visitors from a site. Each gateway tells its own; `status` and `/v1/fleet` join them. */
import { z } from 'zod'
import type { Json } from '../../lib/json-type.ts'

export const NGINX_STATES = ['up', 'down', 'stuck', 'unknown'] as const

export type ServingAlert =
  | 'RaftNginxNginxDown'
  | 'RaftNginxPoolDown'
  | 'RaftNginxSiteErrors'
  | 'RaftNginxSiteNotServed'

const servingProblem = z.object({
  /** Any name is accepted: a newer member may know more alerts. */
  alert: z.string() as z.ZodType<string> as z.ZodType<ServingAlert>,
  since: z.number().describe('Unix ms.'),
  detail: z.string().describe('What is wrong, and the cause.'),
  remedy: z.string(),
  site: z.string().optional(),
  pool: z.string().optional(),
})

/** The field `serving` of `/status`. */
export const serving = z
  .object({
    nginx: z.enum(NGINX_STATES),
    problems: z.array(servingProblem),
    sitesWithErrors: z
      .array(z.string())
      .optional()
      .describe('All that answer errors; `problems` names only the first.'),
  })
  .meta({ id: 'Serving' })

export type NginxState = (typeof NGINX_STATES)[number]
export type ServingProblem = Json<typeof servingProblem>
export type Serving = Json<typeof serving>

interface Reported {
  readonly alert: string
  readonly since: number
  readonly detail: string
  readonly node: string | null
  readonly site?: string | undefined
  readonly pool?: string | undefined
}

const OF_FLEET: readonly string[] = ['RaftNginxPoolDown', 'RaftNginxSiteErrors']
const NODES_NAMED_MAX = 5

/** A pool that is down, or a site with errors, is one problem however many gateways report it. Others stay as they are. */
export function joinProblems<Problem extends Reported>(problems: readonly Problem[]): Problem[] {
  const groups = new Map<unknown, [Problem, ...Problem[]]>()
  for (const problem of problems) {
    const { alert, site, pool } = problem
    const key = OF_FLEET.includes(alert) ? `${alert} ${site} ${pool}` : problem
    const group = groups.get(key)
    if (group === undefined) groups.set(key, [problem])
    else group.push(problem)
  }
  return [...groups.values()].map(([first, ...rest]) => {
    if (!OF_FLEET.includes(first.alert)) return first
    const nodes = rest.filter(({ detail }) => detail !== first.detail).map(({ node }) => node)
    const more = nodes.length > NODES_NAMED_MAX ? ` and ${nodes.length - NODES_NAMED_MAX} more` : ''
    const also = nodes.length > 0 ? `; also on ${nodes.slice(0, NODES_NAMED_MAX).join(', ')}` : ''
    const since = Math.min(first.since, ...rest.map(({ since }) => since))
    return { ...first, node: null, since, detail: `${first.detail}${also}${more}` }
  })
}
