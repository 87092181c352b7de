/**
 * Answers which gateway is in which group, from the stored rules. A gateway has labels, such as
 * `region=eu`, and it is in a group if it has all the labels that the group selects. A `node` is
 * the name of a gateway.
 */
import { type Labels, selects } from '../../../types/rules/groups.ts'
import type { RuleView } from '../../model/rules/kind.ts'
import { GATEWAY, GROUP } from './group-kinds.ts'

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
