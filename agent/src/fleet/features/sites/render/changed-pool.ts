/**
 * Renders how a site in the plain form (form.ts) follows a change of its pool until nginx is
 * reloaded. That reload may be held back for hours, or fail, while a drain or a failed health check
 * must act at once.
 *
 * Each location with a pool has one `if`. It applies while the pool in nginx's shared memory differs
 * from the pool in the `upstream` block. The scripts of the snippet form then choose the backend,
 * and retry (njs/src/pools/pool.ts). The `if` block inherits all other settings of its location.
 */
import {
  comment,
  type Directive,
  directive,
  ifBlock,
  type Statements,
  set,
  sharedFile,
  when,
} from '../../../compiler/output/directives.ts'
import { type Value, verbatim } from '../../../compiler/output/values.ts'
import { includeSnippet, type SiteContext, type SiteScope } from './context.ts'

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
