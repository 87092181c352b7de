/** The compiler's conditions, as `status` and the page show them. */

import { type Condition, condition, RELOAD_MANUAL } from '../../model/gateways/reasons.ts'
import { COMPILED_LINK } from '../../model/rules/compiled.ts'
import type { Decision, Situation } from './reload-policy.ts'

export const NGINX_UPGRADING = condition(
  'nginx-upgrading',
  'a binary upgrade of nginx is under way',
)

export function snippetsMissing(mainFile: string): Condition {
  return condition(
    'snippets-missing',
    `${mainFile} does not include ${COMPILED_LINK}/http*.conf: its snippets are from an older version, or missing. Run "raft-nginx nginx render" again with your options, and reload nginx`,
    [mainFile],
  )
}

export function configInvalid(refusal: string): Condition {
  return condition(
    'config-invalid',
    `nginx refuses its own configuration, so it is not reloaded, and new files are tested without it. Correct this: ${refusal}`,
  )
}

export function buildFailed(cause: string): Condition {
  return condition(
    'build-failed',
    `the newest rules are not in nginx's files, the previous ones stay: ${cause}`,
  )
}

export function reloadFailed(message: string): Condition {
  return condition(
    'reload-failed',
    `nginx has refused the reload, and keeps its workers: ${message}`,
  )
}

function configEdited(file: string): Condition {
  return condition(
    'config-edited',
    `${file} has changed since nginx was loaded: reload nginx when the edit is finished, or run "raft-nginx rules compile"`,
    [file],
  )
}

/** Why nginx is not reloaded yet. */
export function waitingFor(decision: Decision, situation: Situation): Condition {
  if (decision.kind !== 'held') {
    return situation.lack === 'addresses' && situation.hasLiveWay
      ? condition(
          'reload-deferred',
          'only address lists have changed, which cause a reload at most every 5 minutes',
        )
      : condition('reload-pending', 'a reload follows shortly')
  }
  if (decision.by === 'edit') return configEdited(situation.editedFile ?? '')
  return decision.by === 'manual'
    ? RELOAD_MANUAL
    : condition(
        'old-workers',
        `${situation.lingering} generations of old workers still have clients`,
      )
}
