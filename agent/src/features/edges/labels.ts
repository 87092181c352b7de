/** The labels of edges are rules of the kind `gateway`, so the roster's writes go through the rule book. */
import type { RuleBook } from '../../changes/rule-book.ts'
import { EdgesRefused } from '../../edges/roster/draft.ts'
import type { LabelStore } from '../../edges/roster/registry.ts'
import { GATEWAY_KIND } from '../../model/rules/groups.ts'
import { type RecordNode, WriteFailed } from '../../platform/records.ts'

export function labelStoreOf(rules: RuleBook, node: RecordNode): LabelStore {
  return {
    of: name => rules.groups.labelsOf(name),
    async refresh() {
      await rules.current()
    },
    async write({ labels, operations, origin, recordedAs }) {
      const changes = [...labels].map(([id, own]) => ({
        kind: GATEWAY_KIND,
        id,
        rule: own ? { labels: own } : null,
      }))
      const author = { accessor: null, origin, rights: () => null, recordedAs }
      const written = await rules.write(changes, operations, node, author)
      if (written.kind === 'failed') throw new WriteFailed(written.outcome)
      if ('why' in written) throw new EdgesRefused(`the labels cannot be stored: ${written.why}`)
      return written.kind === 'changed'
    },
  }
}
