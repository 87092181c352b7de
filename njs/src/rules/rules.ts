/**
 * Applies the rules that all gateways share. nginx calls these functions through the variables in rules-http.conf.
 *
 * The build makes a function for the step of each kind, and `all` for all steps in their order (scripts/lib/rule-script.ts).
 * A step runs with the rows in nginx's memory if its kind is behind, and otherwise only if `$raft_native` names the kind.
 *
 * The classic engine runs this file's top level for each request that needs it, so keep it short: a file in a folder
 * `handlers` costs next to nothing until it is called (scripts/lib/lazy-scripts.ts).
 */
import type { FixedHeaders } from '../../../agent/src/types/njs-types.ts'
import { blame, countHit, row } from './memory.ts'
import type { Rows } from './rows.ts'
import { tableRow } from './table.ts'

/**
 * One kind of rule, applied to a request.
 * @param head the kind's head row; `!` if the generation has all that the step needs in variables
 * @returns one of the statuses that the kind declares; 0: the request goes on
 */
type Step = (r: NginxHTTPRequest, head: string, rows: Rows) => number

/**
 * The kinds that have rules, for a memory that lacks the row of all heads. Refuses the request if nginx has no rules yet:
 * the site may be closed.
 */
export function liveKinds(r: NginxHTTPRequest): string {
  const kinds = row('#')
  if (kinds !== undefined) return kinds
  const variables = r.variables
  if (variables.raft_without_rules === 'pass') return ''
  r.headersOut['Retry-After'] = '1'
  r.headersOut['Cache-Control'] = 'no-store'
  variables.raft_verdict = '503'
  variables.raft_rule = 'unknown'
  return ''
}

/** @param head the name of the row that the step gets @returns its status */
export function runLive(r: NginxHTTPRequest, step: Step, head: string): number {
  const text = row(head)
  return text === undefined ? 0 : step(r, text, row)
}

/** @param head empty for a step that needs no rows */
export function runCompiled(r: NginxHTTPRequest, step: Step, head: string): number {
  const rows: Rows = name => tableRow(r, 'raft_row', name)
  const text = head === '' ? '!' : rows(head)
  return text === undefined ? 0 : step(r, text, rows)
}

/** @param declared the statuses of the kind, with commas between them */
export function decide(r: NginxHTTPRequest, kind: string, status: number, declared: string): void {
  const variables = r.variables
  const verdict = String(status)
  const isDeclared = verdict.length === 3 && declared.indexOf(verdict) >= 0
  if (!isDeclared) {
    r.error(`raft-nginx: a ${kind} rule gave ${verdict}, which is not in step.statuses of its kind`)
  }
  variables.raft_verdict = isDeclared ? verdict : '503'
  variables.raft_rule = kind
  variables.rn_id = blame()
}

/**
 * After a step has decided: in place of the generation's `add_header` lines, which would put a rule's `Cache-Control` beside
 * that of the refusal.
 * @param isAll whether all steps apply to this request
 */
export function addMissingHeaders(r: NginxHTTPRequest, isAll: boolean): void {
  if (!(isAll || r.variables.raft_headers) || !r.variables.raft_cell) return
  const fixed = JSON.parse(r.variables.raft_fixed || '[[]]') as FixedHeaders
  const pairs = fixed[0]
  // The traffic log of a site will not have them.
  for (let at = 1; r.variables.raft_hits && at < fixed.length; at++)
    countHit('header', fixed[at] as string)
  for (let at = 0; at < pairs.length; at += 2) {
    const name = pairs[at] as string
    if (!r.headersOut[name]?.length) r.headersOut[name] = pairs[at + 1] as string
  }
  r.variables.raft_cell = ''
  r.variables.raft_headers = ''
}
