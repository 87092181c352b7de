/**
 * Debian's policy-rc.d, with which an administrator forbids packages to start, stop or reload services. Its protocol is in
 * /usr/share/doc/init-system-helpers/README.policy-rc.d.gz.
 */

import { spawnSync } from 'node:child_process'
import { accessSync, constants } from 'node:fs'
import { parsedOrNull } from '../lib/pure/parsed-or-null.ts'
import type { Step } from './steps.ts'

export const POLICY_FILE = '/usr/sbin/policy-rc.d'
/** Allowed, or no rule. After any other status invoke-rc.d does not run the action either. */
const ALLOWING = [0, 1, 104, 105]

type Action = 'start' | 'stop' | 'restart' | 'reload'

export class Policy {
  readonly #file: string | null
  readonly #answers = new Map<string, boolean>()

  /** @param file null: the operator's own command, which may do everything */
  constructor(file: string | null) {
    const exists = file !== null && parsedOrNull(() => accessSync(file, constants.X_OK)) !== null
    this.#file = exists ? file : null
  }

  get applies(): boolean {
    return this.#file !== null
  }

  /** @param service as Debian's helpers name it: `raft-nginx.service`, but `nginx` */
  allows(action: Action, service: string): boolean {
    if (this.#file === null) return true
    const question = `${action} ${service}`
    const answer =
      this.#answers.get(question) ??
      ALLOWING.includes(spawnSync(this.#file, [service, action], { stdio: 'ignore' }).status ?? -1)
    this.#answers.set(question, answer)
    return answer
  }

  /** The step, which is left out if the action is forbidden. */
  guard(action: Action, service: string, step: Step): Step {
    if (step.leftOut !== undefined || this.allows(action, service)) return step
    return { ...step, leftOut: `policy-rc.d forbids to ${action} ${service}` }
  }

  /** @param advice how the operator does the rest */
  notes(advice: string): string[] {
    const { forbidden } = this
    return forbidden.length === 0
      ? []
      : [`policy-rc.d forbids to ${forbidden.join(', ')}. ${advice}`]
  }

  /** What it has forbidden so far, such as `reload nginx`. */
  get forbidden(): readonly string[] {
    return [...this.#answers].filter(([, isAllowed]) => !isAllowed).map(([question]) => question)
  }
}
