/**
 * Stores the labels of edges, such as `region=eu`, for the roster (the list of edges). Labels are
 * rules of the kind `gateway`. So a change of the roster is written through the `RuleBook`, which
 * commits the roster's operations and the labels in one transaction.
 */
import type { RuleBook } from '../../changes/rule-book.ts'
import { EdgesRefused } from '../../edges/roster/draft.ts'
import type { LabelStore } from '../../edges/roster/registry.ts'
import { GATEWAY_KIND } from '../../model/rules/groups.ts'
import { type RecordNode, WriteFailed } from '../../platform/records.ts'

export function createLabelStore(rules: RuleBook, node: RecordNode): LabelStore {
  return {
    of: name => rules.groups.labelsOf(name),
    async refresh() {
      await rules.current()
    },
    async write({ labels, operations, origin, recordedAs }) {
      const changes = [...labels].map(([id, edgeLabels]) => ({
        kind: GATEWAY_KIND,
        id,
        rule: edgeLabels ? { labels: edgeLabels } : null,
      }))
      // The write has no token (`accessor`) and unlimited rights. The history shows `origin` as its
      // author, and the objects in `recordedAs`, the edges, in place of the labels.
      const author = { accessor: null, origin, rights: () => null, recordedAs }
      const written = await rules.write(changes, operations, node, author)

      // Return true after success, and false after a conflict with another write. Throw for any
      // other outcome.
      if (written.kind === 'failed') throw new WriteFailed(written.outcome)
      if ('why' in written) throw new EdgesRefused(`the labels cannot be stored: ${written.why}`)
      return written.kind === 'changed'
    },
  }
}
