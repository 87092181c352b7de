/** What the log and `status` say about copies of a node: an old one, and two that run at the same time. */

import type { NodeId } from '../../raft/types.ts'
import type { Duplicate } from '../peers/transport.ts'

export interface CopyProblem {
  /** The same on every node that reports the problem. */
  readonly subject: string
  readonly detail: string
  readonly remedy: string
}

/** A node that has gone back in time. */
export interface OldCopyFacts {
  readonly id: NodeId
  readonly raftBind: string
  /** Null if its record is damaged. */
  readonly found: { readonly leader: NodeId; readonly acknowledged: number } | null
  /** as far as the old data know them */
  readonly members: readonly {
    readonly id: NodeId
    readonly role: string
    readonly address: string
  }[]
  readonly takesJoinTokens: boolean
}

/** The `subject` of `RaftNginxNodeCopy` for a node that has gone back in time. */
export function oldCopySubject(node: string): string {
  return `old ${node}`
}

export function oldCopyProblem(facts: OldCopyFacts): CopyProblem {
  const { id, found } = facts
  const proof = found
    ? `: it had confirmed entry ${found.acknowledged} to ${found.leader}, and no longer has it`
    : ''
  return {
    subject: oldCopySubject(id),
    detail: `${id} has gone back in time${proof}. Its data directory is an old copy, as from a snapshot or a clone of a VM, or its disk has lost writes. It does not vote, and gets no changes`,
    remedy: `If another host runs as ${id} and is ready, only stop this copy. Otherwise replace the node: ${replacementSteps(facts)}`,
  }
}

/** For a node that has stopped taking part because its leader has another history. */
export function conflictProblem(facts: OldCopyFacts): CopyProblem {
  const { id, found } = facts
  const leader = found?.leader ?? 'its leader'
  return {
    subject: oldCopySubject(id),
    detail: `the committed entries of ${id} conflict with those of ${leader}: each may have acknowledged writes that the other lacks. ${id} neither votes nor serves, and its data are kept`,
    remedy: `Copy both data directories, and choose one. To keep the data of ${leader}, ${replacementSteps(facts)}. To keep the data of ${id}, stop all agents, delete old-copy.json in its data directory, start it alone, run "sudo raft-nginx takeover" there, and let the others rejoin`,
  }
}

/** For two nodes with different histories, while neither has heard a leader of the other history. */
export function conflictingPeersProblem(one: NodeId, other: NodeId): CopyProblem {
  const both = [one, other].sort().join(' and ')
  return {
    subject: `conflict ${both}`,
    detail: `the committed entries of ${both} conflict, so they do not vote for each other: each may have acknowledged writes that the other lacks`,
    remedy:
      'Stop all agents, and copy both data directories. Start only the voter whose data you want to keep, run "sudo raft-nginx takeover" there, and let the others rejoin',
  }
}

function replacementSteps({ id, raftBind, found, members, takesJoinTokens }: OldCopyFacts): string {
  const other = found?.leader ?? 'another voter'
  const address = members.find(member => member.id === other)?.address || 'ADDRESS_OF_A_VOTER'
  const isReplica = members.some(member => member.id === id && member.role === 'edge')
  const replica = isReplica ? ' --replica' : ''
  const joining = takesJoinTokens
    ? [
        `on ${other} "sudo raft-nginx join-token${replica || ' --voter'}"`,
        `on ${id} "sudo raft-nginx rejoin ${address} --token TOKEN"`,
      ]
    : [
        `on ${id} "sudo raft-nginx rejoin ${address}"`,
        `on ${other} "sudo raft-nginx members add ${id} ${raftBind}${replica}"`,
      ]
  const steps = `run on ${other} "sudo raft-nginx members remove ${id}", then ${joining.join(', then ')}`
  if (takesJoinTokens) return steps
  return `${steps}. In the demo, run "scripts/cluster remove ${id}", "scripts/cluster wipe ${id}" and "scripts/cluster add ${id}${replica}"`
}

export function duplicateProblem({ id, kind, hosts }: Duplicate): CopyProblem {
  const from = hosts.join(' and ')
  const subject = `${kind} ${id}`
  switch (kind) {
    case 'clone':
      return {
        subject,
        detail: `two agents run as ${id} with copies of one data directory: their connections from ${from} displace each other`,
        remedy:
          'Stop the copy at once, since both may vote. To make it a node of its own, delete its data and let it join under another name',
      }
    case 'other-data':
      return {
        subject,
        detail: `an agent at ${from} connects as ${id} with another data directory, and is refused`,
        remedy: `If ${id} runs elsewhere, stop that agent. If the disk of ${id} was wiped or replaced, put its own data back, or remove ${id} and let it join again`,
      }
    case 'same-id':
      return {
        subject,
        detail: `another agent at ${from} uses the name ${id}, and is refused`,
        remedy: 'Give each agent its own node_id',
      }
  }
}

/** For a host that the setting `nodes` of a restored cluster lists. */
export function splitProblem(id: string, address: string): CopyProblem {
  return {
    subject: `split ${id}`,
    detail: `${id} at ${address} belongs to another cluster, and takes writes apart from this one, which was restored from a backup`,
    remedy: `Choose the cluster to keep. On each node of the other, stop the agent, move its raft_dir aside, and start it with "join". If ${id} is to stay apart, remove it from the setting "nodes"`,
  }
}

/** For a member at whose address a node of another cluster responds. */
export function foreignMemberProblem(id: string): CopyProblem {
  return {
    subject: `foreign ${id}`,
    detail: `the agent at the address of ${id} belongs to another cluster, so it does not count as a member of this one`,
    remedy: `Choose the cluster to keep. To keep this one, run "raft-nginx members remove ${id}", and let that host join again with an empty raft_dir`,
  }
}

export function edgeCloneProblem(name: string): CopyProblem {
  return {
    subject: `clone ${name}`,
    detail: `two hosts share the key of the edge ${name}: their connections displace each other`,
    remedy: `Run "raft-nginx remove ${name}", and let each host join separately`,
  }
}
