/**
 * Notices that a restore has left several clusters. That happens if a backup is restored on each member, or if the other nodes
 * start without `join`. Such clusters never connect to each other. So a node of a restored cluster asks the hosts that its
 * setting `nodes` lists, and that are no members, who leads them. That question needs no token.
 */

import { z } from 'zod'
import { sendToOperatorPort } from '../../platform/agent-client.ts'
import { askAgent } from '../../platform/gather/members.ts'
import { restoredIndex } from '../../platform/restored.ts'
import type { Config } from '../../platform/settings/config.ts'
import type { NodeStatus } from '../../store/api/node-api.ts'
import { type CopyProblem, splitProblem } from '../../store/node/copy-problems.ts'

export type ListedNode = Pick<Config['nodes'][number], 'id' | 'address'>

export const SPLIT_CHECK_MS = 4_000
const ASK_MS = 1_500
const named = z.object({ id: z.string() })
const briefStatus = z.object({ me: named, leader: named.nullable() })

/** Returns a problem for each listed node that follows a leader outside this cluster. */
export async function findSplits(
  status: NodeStatus,
  listed: readonly ListedNode[],
): Promise<CopyProblem[]> {
  if (status.edge || !status.ready || restoredIndex(status) === 0) return []
  const isMember = (id: string): boolean => status.members.some(member => member.id === id)
  const question = { path: '/status?brief=1', timeoutMs: ASK_MS, parse: briefStatus.parse }
  const found = listed
    .filter(({ id }) => !isMember(id))
    .map(async ({ id, address }) => {
      const other = await askAgent(sendToOperatorPort, { address }, question).catch(() => null)
      const isApart = other?.me.id === id && other.leader !== null && !isMember(other.leader.id)
      return isApart ? [splitProblem(id, address)] : []
    })
  return (await Promise.all(found)).flat()
}
