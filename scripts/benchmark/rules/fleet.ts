/** What the parts of `scripts/bench rules` share. */

import type { RuleChange } from '../../../agent/src/sites/model/rules/api-types.ts'
import { agentUrl, type NodePlace } from '../../lib/layout.ts'
import { until } from '../../lib/until.ts'

export interface RulesOptions {
  readonly entries: number
  /** sizes of the fleets */
  readonly gateways: readonly number[]
}

/** The most changes that the command line sends in one request. */
const CHANGES_MAX = 250

export async function writeRules(node: NodePlace, all: readonly RuleChange[]): Promise<void> {
  for (let at = 0; at < all.length; at += CHANGES_MAX) {
    const body = JSON.stringify({ changes: all.slice(at, at + CHANGES_MAX) })
    await until('the rules are written', () => postRules(node, body))
  }
}

/** Returns false if the request met an election, and may be sent again. */
async function postRules(node: NodePlace, body: string): Promise<boolean> {
  const headers = { 'Content-Type': 'application/json' }
  const response = await fetch(`${agentUrl(node)}/v1/rules`, { method: 'POST', headers, body })
  const text = await response.text()
  if (response.ok) return true
  if (response.status !== 421) throw new Error(`cannot write the rules: ${text}`)
  console.error('the leader has changed: repeating a write')
  return false
}
