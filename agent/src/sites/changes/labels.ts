/**
 * Writes a gateway's labels, such as `region=eu`, which decide the groups that it is in. Labels are
 * stored as a rule of the kind `gateway`, so they take the same path as any other change.
 */

import type { LabelChange, SiteManagerOffers } from '../../platform/offers.ts'
import { WriteFailed } from '../../platform/records.ts'
import type { Operation } from '../../store/api/kv/transaction.ts'
import { GATEWAY_KIND, type Labels } from '../../types/rules/groups.ts'
import { GATEWAY } from './active/groups.ts'
import type { RuleBook } from './rule-book.ts'
import { CLUSTER_AUTHOR, type RuleWriteResult } from './rule-writer.ts'

/** Replaces the labels of a node. Works on the leader only. */
export function writeLabels(
  book: RuleBook,
  node: string,
  labels: Labels,
  conditions: readonly Operation[] = [],
): Promise<RuleWriteResult> {
  return book.write([{ kind: GATEWAY_KIND, id: node, rule: { labels } }], conditions)
}

/** Writes the labels of hosts that join or leave, with unlimited rights. */
export async function writeLabelChange(
  book: RuleBook,
  { labels, operations, history }: LabelChange,
): ReturnType<SiteManagerOffers['writeLabels']> {
  const changes = [...labels].map(([id, own]) => ({
    kind: GATEWAY_KIND,
    id,
    rule: own ? { labels: own } : null,
  }))
  const author = {
    ...CLUSTER_AUTHOR,
    ...(history && { origin: history.origin, recordedAs: history.objects }),
  }
  const written = await book.write(changes, operations, undefined, author)
  if (written.kind === 'failed') throw new WriteFailed(written.outcome)
  return 'why' in written ? { refused: written.why } : written.kind === 'changed'
}

export async function labelsOf(
  book: RuleBook,
  names: readonly string[],
): Promise<Map<string, Labels>> {
  await book.current()
  const labelled = names.filter(name => book.all(GATEWAY).has(name))
  return new Map(labelled.map(name => [name, book.groups.labelsOf(name)]))
}
