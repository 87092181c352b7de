/**
 * Renders how a site in the plain form (form.ts) follows a change of its pool until nginx is
 * reloaded. That reload may be held back for hours, or fail, while a drain or a failed health check
 * must act at once.
 *
 * Each location with a pool has one `if`. It applies while the pool in nginx's shared memory differs
 * from the pool in the `upstream` block. The scripts of the snippet form then choose the backend,
 * and retry (njs/src/pools/pool.ts). The `if` block inherits all other settings of its location.
 *
 * A request that began before the change keeps its `upstream` block. nginx connects only when it has
 * the whole body, and by then all backends of that block may have stopped. So after a failed attempt,
 * a script may name a successor: a backend of the pool as it is now.
 */
import {
  comment,
  type Directive,
  directive,
  entry,
  ifBlock,
  map,
  type Statements,
  set,
  sharedFile,
  VOLATILE,
  when,
} from '../../compiler/output/directives.ts'
import { type Value, variable, verbatim } from '../../compiler/output/values.ts'
import { includeSnippet, type SiteContext, type SiteScope } from './context.ts'
import { namedMap, settableVariable } from './variables.ts'

/**
 * `1` while the pool `$raft_pool_name` has changed. A script of the snippets computes it, unless the
 * gate has found the worker's marker, and has emptied the variable.
 */
const HAS_CHANGED = '$rn_changed'

const CHOICE = sharedFile('changed-pool.conf', [
  comment('Until the next reload, a script chooses the backend, and another one if that fails.'),
  set('raft_pool_name', '$raft_pool'),
  set('rn_id', ''),
  set('raft_chosen', '$raft_choice'),
  set('raft_stage', ':$raft_entry'),
])

const SUCCESSOR = variable('rn_successor', [
  comment(
    'After a failed attempt: another backend, if the failed one has left the pool meanwhile.',
  ),
  map('', 'rn_successor', [VOLATILE]),
  directive('js_set', '$rn_successor', 'raft_site.more.pools.poolSuccessor'),
])
const RETRY_BLOCK = settableVariable('rn_retry_block')
const RETRY_TARGET = namedMap('rn_retry_to', SUCCESSOR, [
  VOLATILE,
  entry('', RETRY_BLOCK),
  entry('default', SUCCESSOR),
])

/** Returns where a further attempt goes: to the successor, or else to this `upstream` block. */
export function successorOr(upstream: Value): { lines: Statements; target: Value } {
  return { lines: [directive('set', RETRY_BLOCK, upstream)], target: RETRY_TARGET }
}

/** Returns a variable that is empty if the request has a successor, and otherwise `value`. */
export function unlessSuccessor(name: string, value: Value): Value {
  return namedMap(name, SUCCESSOR, [VOLATILE, entry('', value)])
}

/** Whether nginx has shared memory for the rules, and the installed snippets have the script. */
export function canFollowPools({ inherited }: Pick<SiteContext, 'inherited'>): boolean {
  const zones = inherited.get('js_shared_dict_zone') ?? []
  return (
    zones.some(zone => zone.startsWith('zone=raft_rules:')) &&
    inherited.get('js_set')?.includes(HAS_CHANGED) === true
  )
}

/** Returns the server block's named location, in which the script handles a failed attempt. */
export function failedAttemptLocation(scope: SiteScope): Statements {
  const hasPlainPool = scope.form.isPlain && scope.form.routes.length > 0
  return when(hasPlainPool && canFollowPools(scope), includeSnippet('rules-pools-server'))
}

export function ifPoolChanged(statements: Statements): Directive {
  return ifBlock([HAS_CHANGED], statements)
}

/**
 * Returns the lines that let the script choose a backend.
 * @param cookies the variables of the location's `Set-Cookie` lines. They are emptied, because the
 * script sets these cookies itself
 */
export function scriptedChoice(pool: string, cookies: readonly Value[]): Statements {
  return [
    set('raft_pool', verbatim(pool)),
    CHOICE,
    ...cookies.map(cookie => directive('set', cookie, '')),
  ]
}

/**
 * Returns the lines that lead a failed attempt to the script.
 * @param settings of the location. A block with an `error_page` line inherits none, so the
 * location's lines are repeated
 */
export function scriptedRetry(settings: Statements): Statements {
  return [
    directive('error_page', 502, 504, '=', '@raft_pool_failed'),
    ...settings.filter(line => line.type === 'directive' && line.name === 'error_page'),
  ]
}
