/**
 * Writes a gateway's labels, such as `region=eu`, which decide the groups that it is in. Labels are
 * stored as a rule of the kind `gateway`, so they take the same path as any other change.
 */

import { GATEWAY_KIND, type Labels } from '../../shared/model/rules/groups.ts'
import type { Operation } from '../../store/machine/kv/transaction.ts'
import type { RuleBook } from './rule-book.ts'
import type { RuleWriteResult } from './rule-writer.ts'

/** Replaces the labels of a node. Works on the leader only. */
export function writeLabels(
  book: RuleBook,
  node: string,
  labels: Labels,
  conditions: readonly Operation[] = [],
): Promise<RuleWriteResult> {
  return book.write([{ kind: GATEWAY_KIND, id: node, rule: { labels } }], conditions)
}
