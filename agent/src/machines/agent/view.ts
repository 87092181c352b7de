/** What the agent tells a state machine's process with each message. */

import { clusterClock } from '../../lib/os/cluster-clock.ts'
import { FLOOR_LEVEL } from '../../lib/pure/releases.ts'
import { restoredIndex } from '../../platform/restored.ts'
import { asLogIndex } from '../../raft/types.ts'
import type { Agent } from '../../server/feature.ts'
import type { NodeStatus } from '../../store/api/node-api.ts'
import type { ChangeFeed } from '../../store/engines/kv/change-feed.ts'
import type { DatabaseView, Place, View } from '../shared/protocol.ts'
import type { Current } from './records.ts'

/** @param place where the process may have the file of the database */
export function viewOf(
  current: Current | null,
  { node, changes }: Pick<Agent, 'node'> & { readonly changes: Pick<ChangeFeed, 'appliedIndex'> },
  flags: Pick<View, 'isRetired' | 'isDraining' | 'mayRun' | 'openRoutes'>,
  place: Place | null,
): View {
  const status = node.status()
  const { id, term, leader, stalenessMs, featureLevel, members, edge } = status
  // While the store hashes its data after a batch, reads of keys show that batch, but the status does not yet.
  const appliedIndex = asLogIndex(Math.max(status.appliedIndex, changes.appliedIndex))
  const leaders = members.filter(member => member.id === leader)
  const database = current && place && databaseViewOf(current, place)
  return {
    sequence: current?.head.sequence ?? 0,
    marked: current?.head.mark.sequence ?? 0,
    snapshot: current?.snapshot.id ?? '',
    // A restore leaves a gap in the indexes of the log, and so in those of commands.
    indexBase: restoredIndex(status),
    ...flags,
    sendsCommands: sendsCommands(status),
    ...(database && { database }),
    clock: clusterClock.share(),
    node: {
      id,
      term,
      leader,
      appliedIndex,
      stalenessMs,
      featureLevel,
      members: leaders.map(member => ({ id: member.id, address: member.address })),
      ...(edge && { edge: { parent: edge.parent } }),
    },
  }
}

/**
 * A route may call private commands, so only voters send them. Edges and replicas pass the whole request on. Below the floor
 * voters do so too, because the leader may be of a release that misreads their lists of commands.
 */
export function sendsCommands({ id, members, edge, featureLevel }: NodeStatus): boolean {
  const isVoter = !edge && members.some(member => member.id === id && member.role === 'voter')
  return isVoter && featureLevel >= FLOOR_LEVEL
}

export function databaseViewOf(
  { head, deployment }: Current,
  place: Place,
): DatabaseView | undefined {
  const usage = {
    commands: head.commands,
    bytes: head.mark.stateBytes,
    bytesMax: deployment.stateBytesMax,
  }
  return head.database && { ...head.database, ...place, ...usage }
}
