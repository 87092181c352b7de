/**
 * The last part of `raft-nginx explain`: which pool gets a request, and in which state its backends
 * are. The "home" pool is the one that the configuration names; a canary may send the request to
 * another pool instead. The njs script that nginx runs makes that choice (script.ts).
 *
 * The `World` has the gateway's rules and state, and `scene` is the input of the script. The
 * `Trail` collects the steps that the command prints, and its `facts` record what has been chosen.
 */

import type { PoolRow } from '../../types/njs-types.ts'
import type { Outcome } from '../model/explain.ts'
import type { BackendStatus } from '../model/pools/api-types.ts'
import { noteHit } from './rule-steps.ts'
import { runScript, type ScriptInput } from './script.ts'
import { refused, served, type Trail, type World } from './world.ts'

/**
 * A canary assigns requests to a pool at random, by a number that it derives from `$request_id`.
 * These two ids give the lowest and the highest number, so trying both shows every pool that the
 * request can reach.
 */
const REQUEST_IDS = ['5f5', 'bad'].map(end => end.padStart(32, '0'))

export interface PoolChoice {
  readonly home: string
  /**
   * The pool that gets the request, or two pools if a canary chooses between them at random. Empty
   * if no backend takes the request.
   */
  readonly pools: readonly string[]
}

/** Runs the script's choice of a pool for the request in `scene`. */
export function choosePool(scene: ScriptInput, home: string): PoolChoice {
  const pools = REQUEST_IDS.map(request_id => {
    // The script reads the home pool from `$raft_pool`. The empty `$raft_stage` says that no
    // backend has been chosen yet. The script's choice is returned as `attempt`.
    const variables = { ...scene.variables, request_id, raft_pool: home, raft_stage: '' }
    return runScript({ ...scene, variables }, ({ pools }) => pools.poolChoose).attempt?.pool
  })
  return { home, pools: [...new Set(pools.reverse())].flatMap(pool => pool || []) }
}

/** Adds the pool, its canary and its backends to the printed steps, and returns the outcome. */
export function explainPool(world: World, { home, pools }: PoolChoice, trail: Trail): Outcome {
  const [firstPool = home] = pools
  const statuses = (pools.length > 0 ? pools : [home]).flatMap(pool =>
    world.serversOf(pool).map(server => ({ pool, server })),
  )
  trail.facts.pool = firstPool
  trail.facts.servers = statuses.map(({ pool, server }) => ({
    pool,
    address: server.address ?? server.name,
    state: backendStateText(server),
    // `share` is the backend's fraction of the pool's requests.
    takesRequests: server.share > 0,
  }))

  if (world.rule('pool', home) === null) {
    const text = `the pool ${home} does not exist, or is switched off`
    return trail.end('pool', refused('no-server', 503, text))
  }

  const rule = { kind: 'pool', id: firstPool }
  // The pool and its canary are both stored as rules. `noteHit` adds a step with a rule's summary.
  noteHit(world, trail, { kind: 'pool', id: home })
  if (world.rule('canary', home) !== null)
    noteHit(world, trail, { kind: 'canary', id: home }, canaryText(home, pools))

  const refuse = (status: number | null, text: string) =>
    trail.end('servers', refused('no-server', status, text), rule)
  if (pools.length === 0) return refuse(503, `no backend of the pool ${home} takes requests`)
  // In a pool's row, `failing` is set if all its backends fail their health check.
  const isFailing = (pool: string) =>
    (JSON.parse(world.row(`pool ${pool}`) ?? '{}') as PoolRow).failing
  if (pools.every(isFailing)) {
    const text = `every backend of the pool ${firstPool} fails its check. nginx tries them anyway, and answers 502 or 504 if none responds`
    return refuse(null, text)
  }

  const backendsInUse = trail.facts.servers.filter(({ takesRequests }) => takesRequests)
  const [onlyBackend] = backendsInUse.length === 1 ? backendsInUse : []
  const destination = onlyBackend ? onlyBackend.address : `one of ${backendsInUse.length} backends`
  return served('pool', `to ${destination} in the pool ${pools.join(' or ')}`)
}

/** Returns a text that says whether the canary sends this request to its other pool. */
function canaryText(home: string, pools: readonly string[]): string {
  if (pools.length > 1) return 'this request is assigned at random'
  return pools[0] === undefined || pools[0] === home
    ? 'not this request'
    : 'this request goes there'
}

/** Describes a backend. `healthy` is null if there is no result of a health check. */
function backendStateText({ state, healthy, detail, backup, isStarting }: BackendStatus): string {
  const checkResult = healthy ? 'healthy' : `unhealthy: ${detail}`
  const health = healthy === null ? detail : checkResult
  return [state, backup && 'backup', isStarting && 'starting slowly', health]
    .filter(Boolean)
    .join(', ')
}
