/** The compiler's reasons, as `status` and the page show them. */

import { RELOAD_FOLLOWS } from '../../model/gateways/state.ts'
import { COMPILED_LINK } from '../../model/rules/compiled.ts'
import type { Decision, Situation } from './reload-policy.ts'

export { STOPPED } from '../../model/gateways/state.ts'
export const UPGRADING = 'a binary upgrade of nginx is under way'

export function unincluded(mainFile: string): string {
  return `${mainFile} does not include ${COMPILED_LINK}/http*.conf: its snippets are from an older version, or missing. Run "raft-nginx nginx render" again with your options, and reload nginx`
}

export function brokenConfiguration(refusal: string): string {
  return `nginx refuses its own configuration, so it is not reloaded, and new files are tested without it. Correct this: ${refusal}`
}

export function notWritten(cause: string): string {
  return `the newest rules are not in nginx's files, the previous ones stay: ${cause}`
}

export function refusedReload(message: string): string {
  return `nginx has refused the reload, and keeps its workers: ${message}`
}

export function editWaits(file: string): string {
  return `${file} has changed since nginx was loaded: reload nginx when the edit is finished, or run "raft-nginx rules compile"`
}

export function waitingText(decision: Decision, situation: Situation): string {
  if (decision.kind !== 'held') {
    return situation.lack === 'addresses' && situation.hasLiveWay
      ? 'only address lists have changed, which cause a reload at most every 5 minutes'
      : RELOAD_FOLLOWS
  }
  if (decision.by === 'edit') return editWaits(situation.editedFile ?? '')
  return decision.by === 'manual'
    ? 'rules.reload is "manual": reload nginx, or run "raft-nginx rules compile"'
    : `${situation.lingering} generations of old workers still have clients`
}
