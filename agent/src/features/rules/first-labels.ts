/**
 * Stores the labels that `init --label` and `join --label` give a new node. From then on they are
 * rules like any other.
 */

import { writeLabels } from '../../changes/labels.ts'
import type { RuleBook } from '../../changes/rule-book.ts'
import { RULES } from '../../changes/store/storage.ts'
import { GATEWAY_KIND } from '../../model/rules/groups.ts'
import type { Cancel } from '../../os/clock.ts'
import { Records } from '../../platform/records.ts'
import { restoredIndex } from '../../platform/restored.ts'
import type { Agent } from '../feature.ts'

/**
 * Records which nodes have received the labels of their setting, so that labels that were removed
 * since do not come back at a restart. The value is the cluster's `restoredIndex`, or `true` from
 * release 1.2.0. It only makes a restored cluster's record differ from the backup's.
 */
const LABELLED = new Records<number | true>('labelled/')
const RETRY_MS = 100

/**
 * Writes the first node's labels. `init` leaves them in a setting, because it may end before the
 * agent runs.
 */
export function labelFirstNode({ config, node, clock }: Agent, book: RuleBook): Cancel {
  const { nodeId, rules } = config
  const labels = rules.firstLabels
  if (labels === undefined) return () => {}
  const isDone = async (): Promise<boolean> => {
    const { role, ready } = node.status()
    if (!ready) return false
    // A record from before a restore is about an earlier node with this name.
    const firstIndex = restoredIndex(node.status())
    const labelled = await LABELLED.get(node, nodeId)
    if (labelled !== null && labelled.index >= firstIndex) return true
    const rule = labelled && (await RULES.get(node, `${GATEWAY_KIND}/${nodeId}`))
    if (rule && rule.index >= firstIndex) return true
    if (role !== 'leader') return false
    const written = await writeLabels(book, nodeId, labels, [LABELLED.set(nodeId, firstIndex)])
    return written.kind === 'changed'
  }
  let isStopped = false
  const attempt = async (): Promise<void> => {
    if (!(await isDone().catch(() => false)) && !isStopped)
      cancel = clock.after(RETRY_MS, () => void attempt())
  }
  let cancel = clock.after(0, () => void attempt())
  return () => {
    isStopped = true
    cancel()
  }
}
