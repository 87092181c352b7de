/** What the parts of `scripts/bench rules` share. */

import type { RuleChange } from '../../../agent/src/model/rules/api-types.ts'
import { agentUrl, type NodePlace } from '../../lib/layout.ts'

export interface RulesOptions {
  readonly entries: number
  /** sizes of the fleets */
  readonly gateways: readonly number[]
}

/** The most changes that the command line sends in one request. */
const CHANGES_MAX = 250

export async function writeRules(node: NodePlace, all: readonly RuleChange[]): Promise<void> {
  for (let at = 0; at < all.length; at += CHANGES_MAX) {
    const answer = await fetch(`${agentUrl(node)}/v1/rules`, {
      method: 'POST',
      headers: { 'Content-Type': 'application/json' },
      body: JSON.stringify({ changes: all.slice(at, at + CHANGES_MAX) }),
    })
    const text = await answer.text()
    if (!answer.ok) throw new Error(`cannot write the rules: ${text}`)
  }
}
