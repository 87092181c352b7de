/** How a site is doing: its servers, its certificate and its gateways in one word. Pure. */
import { groupByReason, type NodesBehind, namesText } from '../../model/gateways/progress-text.ts'
import type { EdgeRules, GatewayReport, MemberRules } from '../../model/gateways/report.ts'
import { hasApplied, RELOAD_FOLLOWS, STOPPED } from '../../model/gateways/state.ts'
import type { LackingGateway, SiteStatus } from '../../model/sites/api-types.ts'
import { faultyOf, lackingNames } from '../../model/sites/gateway-count.ts'
import type { Site } from '../../model/sites/site.ts'

/** Log indexes that a gateway must have reached. */
export interface Goal {
  /** of the site's last change that needs a reload */
  readonly reloaded: number
  readonly inForce: number
}

export type Parts = Pick<SiteStatus, 'pools' | 'certificate' | 'gateways'>
type State = SiteStatus['state']
type Finding = readonly [state: State, problem: string]

/** An obstacle may be that of an earlier attempt. */
export const OBSTACLE_MS = 2_500
export const ON_ITS_WAY = 'the change is on its way'
const MEMORY_FULL = "nginx's memory is full: remove rules, or render with a larger --edge-reads"
/** A site's status names so many edges for each cause, and so many causes for each state. */
const EDGES_LISTED = 5
const WORST_FIRST: readonly State[] = ['down', 'degraded', 'pending']

export function whyNoGateway({ group }: Parts['gateways']): string {
  return group === undefined
    ? 'no member has an nginx'
    : `no gateway is in the group ${group}; see "raft-nginx group list"`
}

export function gatewaysOf(
  name: string,
  goal: Goal,
  members: readonly MemberRules[],
  edges: readonly EdgeRules[] = [],
): Parts['gateways'] {
  const gateways = members.filter(({ rules }) => rules?.hasNginx !== false)
  const lacking = gateways.flatMap(member => {
    const [state, detail = ''] = lackOf(name, goal, member) ?? []
    return state === undefined ? [] : { node: member.node, state, detail }
  })
  const judged = edges
    .filter(({ rules }) => rules?.hasNginx !== false)
    .map(each => ({ nodes: each.nodes, lack: lackOf(name, goal, each) }))
  const servingEdges = judged.reduce((sum, { nodes, lack }) => sum + (lack ? 0 : nodes.length), 0)
  const lackingEdges = [...new Set(judged.flatMap(({ lack }) => lack?.[0] ?? []))].flatMap(state =>
    listed(
      state,
      judged.flatMap(({ nodes, lack }) => (lack?.[0] === state ? { nodes, why: lack[1] } : [])),
    ),
  )
  return {
    serving: gateways.length - lacking.length + servingEdges,
    lacking: [...lacking, ...lackingEdges],
  }
}

function listed(state: LackingGateway['state'], lacks: readonly NodesBehind[]): LackingGateway[] {
  // Commands wait while one is on its way, so that cause is never left out.
  const causes = groupByReason(lacks).sort(
    (a, b) => Number(b.why === ON_ITS_WAY) - Number(a.why === ON_ITS_WAY),
  )
  const rest = causes.splice(EDGES_LISTED).flatMap(({ nodes }) => nodes)
  return [...causes, { nodes: rest, why: 'other causes; see "raft-nginx status"' }].flatMap(
    ({ nodes, why: detail }) => {
      const others = nodes.length - EDGES_LISTED
      return nodes.slice(0, EDGES_LISTED).map((node, at) => ({
        node,
        state,
        detail,
        isEdge: true as const,
        ...(others > 0 && at === EDGES_LISTED - 1 && { others }),
      }))
    },
  )
}

function lackOf(
  name: string,
  goal: Goal,
  { rules, failure }: Pick<MemberRules, 'rules' | 'failure'>,
): readonly [LackingGateway['state'], string] | null {
  if (rules === null) return ['down', failure]
  const { compiled, written, siteProblems = [] } = rules
  const own =
    (written ?? 0) < goal.reloaded ? [] : siteProblems.filter(({ sites }) => sites.includes(name))
  const problems = own.map(({ problem }) => problem).join('; ')
  if (own.some(({ isServed }) => !isServed)) return ['refused', problems]
  if (rules.waiting === STOPPED) return ['down', rules.waiting]
  const lacksFiles = (rules.reloaded ?? compiled ?? 0) < goal.reloaded
  const lacksRules = !hasApplied(rules, goal.inForce)
  if (lacksFiles || (lacksRules && !rules.hasMemory))
    return ['waiting', delayOf(rules, lacksFiles ? goal.reloaded : goal.inForce)]
  if (lacksRules) return ['waiting', rules.fitted === undefined ? ON_ITS_WAY : MEMORY_FULL]
  return own.length > 0 ? ['partial', problems] : null
}

/** Until the compiler has written the change, `waiting` tells of an earlier one. */
function delayOf({ problem, waiting, written }: GatewayReport, index: number): string {
  const isHeld = (written ?? 0) >= index && waiting !== RELOAD_FOLLOWS
  return problem || (isHeld && waiting) || ON_ITS_WAY
}

/** For the gateways on which the site answers errors. */
export function errorProblems(
  name: string,
  members: readonly MemberRules[],
  edges: readonly EdgeRules[] = [],
): string[] {
  const names = [...members.map(({ node }) => node), ...edges.flatMap(each => each.nodes)]
  const nodes = namesText(names, 0, members.length + EDGES_LISTED)
  return nodes === '' ? [] : [`${nodes}: it answers errors; "raft-nginx top ${name}" shows which`]
}

/** @param errors see `errorProblems` */
export function stateOf(
  site: Site,
  parts: Parts,
  errors: readonly string[] = [],
): Pick<SiteStatus, 'state' | 'problems'> {
  if (site.off) return { state: 'off', problems: [] }
  const findings = [
    ...ofGateways(parts.gateways),
    ...ofCertificate(parts),
    ...ofPools(parts.pools),
    ...errors.map((problem): Finding => ['degraded', problem]),
  ]
  const worst = WORST_FIRST.find(state => findings.some(([own]) => own === state))
  const isClosed = site.maintenance?.on && faultyOf(parts.gateways).length === 0
  return {
    state: isClosed ? 'maintenance' : (worst ?? 'live'),
    problems: findings.map(([, problem]) => problem),
  }
}

/** How long after a write these gateways are worth waiting for, ms. */
export function patienceFor(lacking: readonly LackingGateway[], longestMs: number): number {
  const waiting = lacking.filter(({ state }) => state === 'waiting')
  if (waiting.some(({ detail }) => detail === ON_ITS_WAY)) return longestMs
  return waiting.length > 0 ? OBSTACLE_MS : 0
}

/** Such as `node1, node2: the change is on its way`. */
export function lackLines(lacking: readonly LackingGateway[]): string[] {
  return [...new Set(lacking.map(({ detail }) => detail))].map(detail => {
    const nodes = lackingNames(lacking.filter(each => each.detail === detail))
    return `${nodes}: ${detail.replace(/\p{Cc}+/gu, ' ')}`
  })
}

function ofGateways(gateways: Parts['gateways']): Finding[] {
  const { serving } = gateways
  const lacking = faultyOf(gateways)
  if (serving + lacking.length === 0) return [['down', whyNoGateway(gateways)]]
  const isNowhere =
    serving === 0 && lacking.every(({ state }) => state === 'refused' || state === 'down')
  const isUnderWay = lacking.every(({ state }) => state === 'waiting')
  return lackLines(lacking).map(line => [
    isNowhere ? 'down' : isUnderWay ? 'pending' : 'degraded',
    line,
  ])
}

function ofCertificate({ certificate: { state, error, summary } }: Parts): Finding[] {
  if (state === 'off' || (state === 'valid' && error === null)) return []
  const isUnderWay = state === 'waiting' || state === 'ordering'
  return [
    [state === 'failed' ? 'down' : isUnderWay ? 'pending' : 'degraded', `certificate: ${summary}`],
  ]
}

function ofPools(pools: Parts['pools']): Finding[] {
  return pools.flatMap(({ name, paths, servers }): Finding[] => {
    const up = servers.filter(({ state }) => state === 'up')
    const dead = up.filter(({ healthy }) => healthy === false)
    const causes = dead.map(({ address, detail }) => `${address} (${detail})`).join(', ')
    if (dead.length < up.length)
      return dead.length === 0 ? [] : [['degraded', `pool ${name}: ${causes}`]]
    const problem =
      up.length === 0
        ? `the pool ${name} has no server that is up`
        : `no server of the pool ${name} is healthy: ${causes}`
    return [[paths.includes('/') || pools.length === 1 ? 'down' : 'degraded', problem]]
  })
}
