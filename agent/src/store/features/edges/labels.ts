/**
 * Stores the labels of edges, such as `region=eu`. An edge is a gateway that is not a Raft member, and the roster is
 * the list of edges. The labels are not part of the roster: they are stored with the cluster's rules, as rules of the
 * kind `gateway`. So every change of the roster goes through the `RuleBook`, which writes those rules. It commits the
 * roster's operations and the labels in one transaction.
 */
import type { RuleBook } from '../../../fleet/changes/rule-book.ts'
import { GATEWAY_KIND } from '../../../shared/model/rules/groups.ts'
import { EdgesRefused } from '../../edges/roster/draft.ts'
import type { LabelStore } from '../../edges/roster/registry.ts'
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
      // The write is made without a token (`accessor`) and with unlimited rights. The cluster's history shows `origin`
      // as the author. It lists the changed edges (`recordedAs`) instead of the label rules.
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
