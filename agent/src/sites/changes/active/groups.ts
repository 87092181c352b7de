/**
 * Defines two kinds of rule. A `gateway` rule holds the labels of one gateway, such as `region=eu`.
 * A `group` rule selects the gateways that have certain labels, so that other rules can be limited
 * to them (see types/rules/groups.ts). nginx needs neither kind, so neither puts anything into
 * nginx's shared memory.
 *
 * `Groups` answers which gateway is in which group.
 */

import { z } from 'zod'
import { NODE_ID } from '../../../lib/pure/node-id.ts'
import { LABELS } from '../../../platform/settings/labels.ts'
import {
  GATEWAY_KIND,
  GROUP_KIND,
  type Labels,
  labelText,
  selects,
} from '../../../types/rules/groups.ts'
import type { CommonFields } from '../../model/rules/api-types.ts'
import {
  COMMON_FIELDS,
  GROUP_NAME,
  type RuleKind,
  type RuleView,
  wholeCompiler,
} from '../../model/rules/kind.ts'

/**
 * `reason` is the operator's note on a rule, and `applied` names the file of `raft-nginx apply`
 * that owns it.
 */
const { reason, applied } = COMMON_FIELDS
const gatewaySchema = z.strictObject({ reason, applied, labels: LABELS })
const groupSchema = z.strictObject({
  reason,
  applied,
  select: LABELS.describe('A gateway is in the group if it has all these labels.'),
})

export const GATEWAY: RuleKind<CommonFields & z.output<typeof gatewaySchema>> = {
  name: GATEWAY_KIND,
  id: z.string().regex(NODE_ID, 'must be the name of a member'),
  schema: gatewaySchema.meta({ id: 'GatewayRule', description: 'The labels of one gateway.' }),
  summary: rule => labelText(rule.labels),
  compiler: () => wholeCompiler(() => new Map()),
}

export const GROUP: RuleKind<CommonFields & z.output<typeof groupSchema>> = {
  name: GROUP_KIND,
  id: GROUP_NAME,
  schema: groupSchema.meta({
    id: 'GroupRule',
    description: 'The gateways that have certain labels. Other rules can be limited to them.',
  }),
  // Rules of these kinds can be limited to a group. A token that may write rules of one of these
  // kinds may therefore read all groups.
  readers: 'site pool canary limit ban deny allow redirect header maintenance purge proxy'.split(
    ' ',
  ),
  summary: ({ select }) => `gateways with ${labelText(select)}`,
  compiler: () => wholeCompiler(() => new Map()),
}

export class Groups {
  readonly #rules: RuleView

  constructor(rules: RuleView) {
    this.#rules = rules
  }

  labelsOf(node: string): Labels {
    return this.#rules.all(GATEWAY).get(node)?.labels ?? {}
  }

  /** Returns the sorted names of the node's groups. */
  groupsOf(node: string): string[] {
    return [...this.#rules.all(GROUP).keys()].filter(group => this.isIn(node, group)).sort()
  }

  /** Returns the node's labels and groups for a report, or an empty object if it has no labels. */
  membershipOf(node: string): { labels?: Labels; groups?: string[] } {
    const labels = this.#rules.all(GATEWAY).get(node)?.labels
    return labels ? { labels, groups: this.groupsOf(node) } : {}
  }

  /** Whether the node is in a rule's group. A rule without a group is for all gateways. */
  isIn(node: string, group: string | null | undefined): boolean {
    if (group === undefined || group === null) return true
    const select = this.#rules.all(GROUP).get(group)?.select
    return select !== undefined && selects(select, this.labelsOf(node))
  }
}
