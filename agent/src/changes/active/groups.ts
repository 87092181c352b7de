/** Which gateway is in which group, by the stored rules. */
import { type Labels, selects } from '../../model/rules/groups.ts'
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

  /** Sorted. */
  groupsOf(node: string): string[] {
    return [...this.#rules.all(GROUP).keys()].filter(group => this.isIn(node, group)).sort()
  }

  /** For reports; empty without labels. */
  membershipOf(node: string): { labels?: Labels; groups?: string[] } {
    const labels = this.#rules.all(GATEWAY).get(node)?.labels
    return labels ? { labels, groups: this.groupsOf(node) } : {}
  }

  /** @param group of a rule; missing: the rule is for all gateways */
  isIn(node: string, group: string | null | undefined): boolean {
    if (group === undefined || group === null) return true
    const select = this.#rules.all(GROUP).get(group)?.select
    return select !== undefined && selects(select, this.labelsOf(node))
  }
}
