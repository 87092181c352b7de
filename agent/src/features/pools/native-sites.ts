/**
 * What a site's location has before pool-choice.conf: the first attempt of most requests, without a script or a lookup. A request
 * goes on to that snippet if the configuration is not current, if it has been in a location with a pool before, or if it needs
 * a cookie. With a variable in `proxy_pass`, nginx compares its value with the names of all upstream blocks.
 */
import {
  comment,
  type Directive,
  directive,
  ifBlock,
  type Statements,
  set,
  when,
} from '../../compiler/output/directives.ts'
import { template, text, type Value, variable, verbatim } from '../../compiler/output/values.ts'
import type { PoolRow } from '../../model/njs-types.ts'
import type { PoolUse } from '../../model/rules/compiled.ts'
import type { SlotContent, SlotKey } from '../../model/rules/directives.ts'
import { chooseSide, SIDE } from './native-canary.ts'
import { type Block, isUniform, type Pools, singleUpstream } from './native-servers.ts'

const STICKY_SUFFIX = '.raft-sticky'
/** Their ids must fit into one word of nginx's configuration. */
const STICKY_SERVERS_MAX = 200
/** `0` for the first attempt under a current configuration. With a canary, a colon and the chosen pool follow. */
const ROUTE = 'rn_route'
const EXPLANATION = comment('The first attempt, while these files are current, needs no script.')

/** A pool to which a location may pass requests. */
interface Target {
  readonly name: string
  readonly pool: PoolRow
  /** missing: it has none */
  readonly upstream: string | undefined
}

/** @param pools those whose locations may share connections @param upstreams their blocks, by the name of the pool */
export function siteSlots(
  pools: Pools,
  upstreams: ReadonlyMap<string, string>,
  uses: readonly PoolUse[] | undefined,
): [SlotKey, SlotContent][] {
  const targets = new Map(
    pools.map(([name, pool]) => [name, { name, pool, upstream: upstreams.get(name) }]),
  )
  return [...targets.values()].flatMap((home): [SlotKey, SlotContent][] => {
    const to = home.pool.canary?.to
    const canary =
      to !== undefined && isUniform([home.name, to], uses) ? targets.get(to) : undefined
    const content = firstAttempt(home, canary)
    return content ? [[`pool ${home.name}`, content]] : []
  })
}

/** Null: the script always chooses. @param canary the pool of its canary, if the location may use the blocks of that */
function firstAttempt(home: Target, canary: Target | undefined): SlotContent | null {
  const rule = home.pool.canary
  if (rule?.dryRun) return null
  // The stable pool serves while the canary's cannot.
  const isSplit = rule !== undefined && !(canary?.pool.total === 0 || canary?.pool.failing)
  const sides = [home, ...(isSplit && canary ? [canary] : [])]
  // A sticky one overwrites the route, so it comes last.
  const targets = [
    ...sides.filter(({ upstream }) => upstream),
    ...sides.filter(({ pool }) => isSticky(pool)),
  ]
  if (targets.length === 0) return null
  return (module = 'proxy') => [
    EXPLANATION,
    ...(isSplit ? chooseSide(home.name, rule) : []),
    ...when(
      targets.some(({ upstream }) => upstream),
      routeOf(isSplit),
    ),
    ...targets.flatMap(target => attempt(home.name, target, { module, isSplit })),
  ]
}

/** One for each server that a cookie may name. */
export function stickyBlocks(pools: Pools): Block[] {
  const blocks = pools.flatMap(([, pool]) =>
    when(isSticky(pool), ...pool.servers).map(
      (server, at): Block => [pool.ids?.[at] + STICKY_SUFFIX, singleUpstream(server)],
    ),
  )
  return [...new Map(blocks)]
}

function isSticky({ balance, servers, total }: PoolRow): boolean {
  return balance?.cookie !== undefined && total > 0 && servers.length <= STICKY_SERVERS_MAX
}

function routeOf(isSplit: boolean): Directive {
  return set(ROUTE, verbatim(`$raft_stage$raft_weight${isSplit ? `:$${SIDE}` : ''}`))
}

function attempt(
  home: string,
  { name, pool, upstream }: Target,
  { module, isSplit }: { readonly module: string; readonly isSplit: boolean },
): Statements {
  const passTo = (target: Value): Directive =>
    ifBlock(
      [variable(ROUTE), '=', text(isSplit ? `0:${name}` : '0')],
      [
        // For a retry and for the traffic log.
        set('raft_stage', 'compiled'),
        set('raft_chosen', text(home)),
        set('raft_pool_name', text(name)),
        ...when(name !== home, set('rn_id', text(`${home} ${name}`))),
        directive(`${module}_pass`, module === 'proxy' ? template`http://${target}` : target),
        directive('break'),
      ],
    )
  if (upstream !== undefined) return [passTo(text(upstream))]
  return [
    set(ROUTE, ''),
    ifBlock(
      [variable(`cookie_${pool.balance?.cookie}`), '~', verbatim(`^(${pool.ids?.join('|')})$`)],
      [set('rn_backend', verbatim(`$1${STICKY_SUFFIX}`)), routeOf(isSplit)],
    ),
    passTo(variable('rn_backend')),
  ]
}
