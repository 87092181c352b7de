import type { Configuration, MemberRole, MembershipChange } from '../../src/raft/configuration.ts'
import { asNodeId, type NodeId } from '../../src/raft/types.ts'
import type { Cluster } from './cluster.ts'
import { configurationOf } from './harness.ts'

/** A configuration of these nodes, one letter each. Nodes without an entry in `roles` vote. */
export function members(
  names: string,
  roles: Readonly<Record<string, MemberRole>> = {},
  outgoing = '',
): Configuration {
  const { members: voters } = configurationOf([...names])
  return {
    members: voters.map(member => ({ ...member, role: roles[member.id] ?? member.role })),
    outgoing: ids(outgoing),
    featureLevel: 0,
  }
}

const ids = (names: string): NodeId[] => [...names].map(asNodeId)

/** Changes of the membership. The name of a node is one letter. */
export const add = (id: string, edge = false): MembershipChange => ({
  kind: 'add',
  id: asNodeId(id),
  raftBind: `${id}:1`,
  edge,
})

export const remove = (id: string): MembershipChange => ({ kind: 'remove', id: asNodeId(id) })

export const promote = (id: string): MembershipChange => ({ kind: 'promote', id: asNodeId(id) })

/** Makes exactly these nodes the voters, one letter each. */
export const reconfigure = (voters: string): MembershipChange => ({
  kind: 'reconfigure',
  voters: ids(voters),
})

/** What a leader records when `id` connects. */
export const identify = (id: string): MembershipChange => ({
  kind: 'identify',
  id: asNodeId(id),
  incarnation: `i-${id}`,
  address: `${id}:2`,
  raftBind: `${id}:1`,
  gateway: null,
})

/** Adds nodes and runs until the leader has made them voters. */
export function grow(cluster: Cluster, leader: string, ids: string): void {
  for (const id of ids) {
    for (const change of [add(id), identify(id)]) {
      cluster.change(leader, change)
      cluster.settle()
    }
    cluster.run(10)
  }
}

/** Adds nodes that stay learners: no ticks pass, so the leader does not promote them. */
export function addLearners(cluster: Cluster, leader: string, ids: string): void {
  for (const id of ids) {
    for (const change of [add(id), identify(id)]) {
      cluster.change(leader, change)
      cluster.settle()
    }
  }
}
