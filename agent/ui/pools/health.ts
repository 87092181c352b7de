/** Turns the status of a backend or pool into a `Condition`: a colour and a short text. Green needs a health check that passes, and requests that succeed. */

import { isUnobserved } from '../../src/sites/model/health/site.ts'
import type { BackendStatus, PoolStatus } from '../../src/sites/model/pools/api-types.ts'
import { OWN_SOCKETS } from '../../src/sites/model/pools/details.ts'
import type { TrafficRow } from '../../src/sites/model/traffic/api-types.ts'
import { type Condition, worstOf } from '../lib/condition.ts'

type Backend = Pick<BackendStatus, 'healthy'> & { readonly state: string; readonly detail?: string }

/** For a backend without a stored verdict, or one that stays silent in its check. */
function uncheckedText({ healthy, detail }: Backend): string {
  if (healthy) return 'silent'
  return detail === OWN_SOCKETS ? 'checked by each gateway' : 'not checked'
}

/** One condition if too many of the visitors' requests fail, else none. Callers spread it into `worstOf`. */
export function byTraffic(row: TrafficRow | undefined): Condition[] {
  if (row?.health === 'failing') return [{ tone: 'bad', text: 'failing', cause: row.cause }]
  return row?.health === 'degraded' ? [{ tone: 'warn', text: 'degraded', cause: row.cause }] : []
}

export function backendCondition(backend: BackendStatus, row: TrafficRow | undefined): Condition {
  const { state, healthy, detail, address, isStarting } = backend
  if (state === 'down') return { tone: 'idle', text: 'down' }
  if (state === 'drain')
    return { tone: 'idle', text: 'drained', cause: healthy === false ? detail : '' }
  if (address === null) return { tone: 'bad', text: 'no address', cause: detail }
  if (healthy === false) return { tone: 'bad', text: 'unhealthy', cause: detail }
  const own: Condition =
    healthy && !isUnobserved(backend)
      ? { tone: 'good', text: isStarting ? 'starting' : 'healthy' }
      : { tone: 'idle', text: uncheckedText(backend) }
  return worstOf(own, ...byTraffic(row))
}

export function backendsCondition(backends: readonly Backend[]): Condition {
  const up = backends.filter(({ state }) => state === 'up')
  const observed = up.filter(backend => !isUnobserved(backend))
  const count = (verdict: boolean): number =>
    observed.filter(({ healthy }) => healthy === verdict).length
  const healthy = count(true)
  const failing = count(false)
  const [first] = up
  if (first === undefined) return { tone: 'bad', text: 'no backend is up' }
  if (healthy + failing === 0) return { tone: 'idle', text: `${up.length} ${uncheckedText(first)}` }
  const tone = failing === up.length ? 'bad' : failing > 0 ? 'warn' : 'good'
  const cause = up.length < backends.length ? `${backends.length - up.length} drained or down` : ''
  return { tone, text: `${healthy} of ${up.length} healthy`, cause }
}

export function poolCondition(
  { mode, servers }: PoolStatus,
  row: TrafficRow | undefined,
): Condition {
  if (mode !== 'on') return { tone: 'idle', text: mode }
  const judged = servers.map(each => (each.address === null ? { ...each, healthy: false } : each))
  return worstOf(backendsCondition(judged), ...byTraffic(row))
}
