/** What a seed does: its requests with their routes and ways, and its faults. No I/O. */
import { Prng } from '../../../src/shared/lib/prng.ts'
import { Chance } from '../../store/simulation/chance.ts'
import type { FaultKind } from '../promises/history.ts'
import { drawPlan, type Plan, type Step, stepsOf } from '../promises/plan.ts'

export const VOTERS: readonly string[] = ['n1', 'n2', 'n3']
export const NODES: readonly string[] = [...VOTERS, 'replica', 'edge']

/** So long after the routes of all requests have together made so many steps. Step 0 is the beginning. */
export interface Moment {
  readonly step: number
  readonly ms: number
}

export interface PlannedAttempt {
  /** Null: when the attempt before it has ended. */
  readonly at: Moment | null
  readonly node: string
  readonly isRelayed: boolean
  readonly leavesAfterMs: number | null
}

export interface PlannedRequest {
  readonly name: string
  readonly plan: Plan
  readonly entry: 'site' | 'port'
  readonly method: 'GET' | 'POST'
  readonly hasKey: boolean
  /** What `authenticate` makes of it: the same plain data, other data each time, or an instance of a class. */
  readonly token: 'none' | 'user' | 'guest' | 'instance'
  /** The app's `onError` turns every error into 500. */
  readonly hidesErrors: boolean
  readonly attempts: readonly PlannedAttempt[]
}

export interface PlannedFault {
  /** `crowd`: thousands of other routes send commands to the leader, and end. */
  readonly kind: Exclude<FaultKind, 'key-forgotten'> | 'bad-network' | 'crowd'
  readonly at: Moment
  /** `route`: the node on which the last step was made. */
  readonly node: 'route' | 'leader' | 'any'
  readonly ms: number
}

export interface Scenario {
  /** They run 1.7.0, so the cluster has feature level 9. */
  readonly oldNodes: readonly string[]
  readonly requests: readonly PlannedRequest[]
  /** Other clients add a row to those that the queries of a request read. */
  readonly writes: readonly { readonly request: string; readonly at: Moment }[]
  readonly faults: readonly PlannedFault[]
}

const FAULTS: readonly PlannedFault['kind'][] = [
  ...(['lag', 'lag', 'lag', 'bad-network', 'bad-network'] as const),
  ...(['new-leader', 'new-leader', 'new-leader', 'handover', 'handover'] as const),
  ...(['agent-down', 'agent-down', 'process-crash', 'process-crash', 'deployment'] as const),
  ...(['visitor-token-expiry', 'store-token-end'] as const),
]

/** More than a request keeps. */
const MANY_QUERIES: Step = { kind: 'together', steps: several(260, () => ({ kind: 'query' })) }

export function drawScenario(seed: number): Scenario {
  const chance = new Chance(seed, 'scenario')
  const home = chance.oneOf(['n1', 'n2', 'n2', 'n2', 'replica', 'edge'])
  const requests = several(chance.oneOf([1, 1, 1, 2, 2, 3]), at =>
    drawRequest(chance, `r${at}`, home),
  )
  if (requests.length > 1 && chance.happens(0.4))
    for (const [at, request] of requests.entries()) requests[at] = sharing(request)
  const writes = several(chance.oneOf([0, 0, 1, 1, 2, 3]), () => ({
    request: chance.oneOf(requests).name,
    at: drawMoment(chance),
  }))
  const faults = several(chance.oneOf([0, 1, 1, 2, 2, 3, 4]), (): PlannedFault => {
    const kind = chance.oneOf(FAULTS)
    const at = kind === 'lag' && chance.happens(0.5) ? { step: 0, ms: 0 } : drawMoment(chance)
    const node = chance.oneOf(['route', 'route', 'leader', 'any'] as const)
    return { kind, at, node, ms: chance.oneOf([5, 30, 200, 1_500, 4_000]) }
  })
  if (requests.every(isOverWithItsWork) && chance.happens(0.1))
    faults.push({ kind: 'crowd', at: drawMoment(chance), node: 'leader', ms: 0 })
  const oldNodes = chance.happens(0.12) ? ['n1', chance.oneOf(VOTERS)] : []
  return { oldNodes, requests, writes, faults }
}

/** A crowd pushes out the routes that are over, as limits.md says. Such a route may still call a command that it has not awaited. */
function isOverWithItsWork({ plan, attempts }: PlannedRequest): boolean {
  const mayOutlive = ({ kind }: Step): boolean => kind === 'unawaited' || kind === 'together'
  return !stepsOf(plan).some(mayOutlive) && attempts.every(each => each.leavesAfterMs === null)
}

function several<Item>(count: number, draw: (at: number) => Item): Item[] {
  return Array.from({ length: count }, (_, at) => draw(at))
}

function drawMoment(chance: Chance): Moment {
  const step = chance.happens(0.2) ? 0 : chance.within(1, chance.oneOf([4, 10, 24]))
  return { step, ms: chance.within(0, chance.oneOf([0, 4, 12])) }
}

/** @param home most requests go there, so that they meet in one process */
function drawRequest(chance: Chance, name: string, home: string): PlannedRequest {
  const entry = chance.oneOf(['site', 'port'] as const)
  const method = chance.oneOf(['GET', 'POST'] as const)
  // A site ignores the key of a GET.
  const hasKey = (entry === 'port' || method === 'POST') && chance.happens(0.6)
  const attempts = several(hasKey ? chance.oneOf([1, 2, 2, 3]) : 1, (at): PlannedAttempt => {
    const retriedAt = chance.happens(0.4) ? drawMoment(chance) : null
    return {
      at: at === 0 ? { step: 0, ms: chance.oneOf([0, 1, 10, 20, 25]) } : retriedAt,
      node: at === 0 && chance.happens(0.8) ? home : chance.oneOf(NODES),
      isRelayed: chance.happens(at === 0 ? 0.1 : 0.3),
      leavesAfterMs: chance.happens(0.05) ? chance.within(1, 60) : null,
    }
  })
  const plan = drawPlan(new Prng(chance.within(0, 2 ** 31)))
  return {
    name,
    plan: chance.happens(0.003) ? { ...plan, steps: [MANY_QUERIES, ...plan.steps] } : plan,
    entry,
    method,
    hasKey,
    token: chance.oneOf(['none', 'user', 'user', 'guest', 'instance'] as const),
    hidesErrors: chance.happens(0.3),
    attempts,
  }
}

/** Few drawn plans meet in their shared promise. These begin with one. */
function sharing(request: PlannedRequest): PlannedRequest {
  const { plan } = request
  const steps: Step[] = [
    { kind: 'hold', point: 'shared' },
    { kind: 'command', id: 'shared' },
  ]
  const own = plan.steps.slice(0, 2)
  const shared: Step = { kind: 'shared', name: 'first', steps }
  return { ...request, plan: { ...plan, steps: [...own, shared, ...plan.steps.slice(2)] } }
}
