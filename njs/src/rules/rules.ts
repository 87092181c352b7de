/**
 * Applies the rules that all gateways share. nginx calls these functions through the variables in rules-http.conf.
 *
 * The build adds a function for the step of each kind, and `all` for all steps in their order (scripts/lib/rule-script.ts):
 *
 *     script.deny = r => { const way = wayOf(r); … run(r, way, denyStep, ['deny', 'deny', '403']); return '' }
 *
 * They are one script because a request can use only the imports of the place at which it first runs njs. The classic
 * engine runs this file's top level for each request that needs it, so keep it short: a file in a folder `handlers` costs
 * nothing until it is called (see scripts/build-njs.ts).
 */

import poolChoose from '../pools/handlers/pool-choose.ts'
import poolRetry from '../pools/handlers/pool-retry.ts'
import poolTarget from '../pools/handlers/pool-target.ts'
import type { PoolRequest } from '../pools/pool.ts'
import allowed from './handlers/allowed.ts'
import generation from './handlers/generation.ts'
import noteTags from './handlers/note-tags.ts'
import { countHit, row } from './memory.ts'
import type { Rows } from './rows.ts'
import { tableRow } from './table.ts'

/**
 * One kind of rule, applied to a request.
 * @param head the kind's head row; `!` if the generation has all that the step needs in variables
 * @returns one of the statuses that the kind declares; 0: the request goes on
 */
type Step = (r: NginxHTTPRequest, head: string, rows: Rows) => number

/** Texts that contain the names of the kinds whose steps must run: from nginx's memory, and from the generation. */
type Way = readonly [live: string, compiled: string]

/**
 * `$raft_behind`: the kinds that have changed since this worker's generation, with commas between them; `*`: all.
 * agent/src/features/rules/compiled/ways.ts describes the row.
 */
function ask(r: NginxHTTPRequest): string {
  const variables = r.variables
  const built = variables.raft_built as string
  const now = row('#versions')
  let behind = built === '' || (now === undefined && row('#') !== undefined) ? '*' : ''
  if (now !== undefined) {
    const isSampled = now.indexOf(`|${variables.pid}|`) > 0
    const weight = (isSampled ? variables.raft_sample : variables.raft_weight) as string
    if (isSampled) variables.raft_weight = weight
    if (weight !== '0') countHit('request', '', +weight)
    if (behind === '' && !now.startsWith(`${built} |`)) behind = changedKinds(built, now)
  }
  // The live step sets the headers.
  if (behind === '*' || behind.indexOf('header') >= 0) variables.raft_cell = ''
  return behind
}

function changedKinds(built: string, now: string): string {
  const versions = built.split(' ')
  let changed = ''
  let isAll = true
  for (let at = 0; at < versions.length; at++) {
    const version = versions[at] as string
    if (now.indexOf(`${version} `) < 0) changed += `,${version.slice(0, version.indexOf('='))}`
    else isAll &&= version.endsWith('=0')
  }
  return isAll ? '*' : changed.slice(1)
}

/** Null if no step must run. Refuses the request if nginx has not got the rules yet: the site may be closed. */
export function wayOf(r: NginxHTTPRequest): Way | null {
  const variables = r.variables
  const behind = variables.raft_behind ?? '*'
  if (behind !== '*') return [behind, variables.raft_native as string]
  const kinds = row('#')
  if (kinds !== undefined) return [kinds, '']
  if (variables.raft_without_rules === 'pass') return null
  r.headersOut['Retry-After'] = '1'
  r.headersOut['Cache-Control'] = 'no-store'
  variables.raft_verdict = '503'
  variables.raft_rule = 'unknown'
  return null
}

/** The row `head`, else the kind's own head. */
type Names = readonly [kind: string, head: string, statuses: string]

/**
 * Runs a step. The caller has found its kind in the way, in lower case or, for a step that needs no rows, in upper case.
 * @returns true if it has decided the response
 */
export function run(r: NginxHTTPRequest, way: Way, step: Step, names: Names): boolean {
  const kind = names[0]
  const isLive = way[0].indexOf(kind) >= 0
  const rows: Rows = isLive ? row : name => tableRow(r, 'raft_row', name)
  const head = isLive || way[1].indexOf(kind) >= 0 ? (rows(names[1]) ?? rows(kind)) : '!'
  if (head === undefined) return false
  try {
    const status = step(r, head, rows)
    if (status === 0) return false
    const verdict = String(status)
    const isDeclared = verdict.length === 3 && names[2].indexOf(verdict) >= 0
    if (!isDeclared)
      r.error(
        `raft-nginx: a ${kind} rule gave ${verdict}, which is not in step.statuses of its kind`,
      )
    r.variables.raft_verdict = isDeclared ? verdict : '503'
    r.variables.raft_rule = kind
    return true
  } catch (error) {
    r.error(`raft-nginx: the ${kind} rules were skipped: ${error}`)
    return false
  }
}

/** For `js_content` after the last attempt of a pool. */
function poolAnswer(r: PoolRequest): void {
  r.return(r.raftStatus ?? 502)
}

export default { ask, allowed, generation, noteTags, poolChoose, poolTarget, poolRetry, poolAnswer }
