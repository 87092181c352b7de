/**
 * Defines the commands for the cluster itself: `members` and `leader`. They are
 * implemented in cli/.
 */
import type { Command } from '../../cli/command.ts'
import { add, list, remove, show, showLeader, transfer } from './cli/members.ts'

/** Adds `members`, `leader`, and the short forms `add`, `remove` and `transfer`. */
export function addClusterCommands(program: Command): void {
  const LIST = 'list the members of the cluster with their roles and addresses'
  const group = program.command('members').alias('member').description(LIST).reads(list)
  addMemberChanges(group)
  group.command('list').description(LIST).reads(list)
  group
    .command('show')
    .description('show the role and the addresses of one member')
    .argument('<id>', 'node_id, as in "members"')
    .reads(show)

  const leader = program.command('leader').description('show the leader, or choose another')
  leader.command('show').description('print the id of the leader').reads(showLeader)
  addTransfer(leader.command('set'))

  addMemberChanges(program, 'members')
  addTransfer(program.command('transfer')).description('short for "leader set"')
}

/**
 * Adds the commands `add` and `remove`.
 * @param group if given, the commands are described as short forms of that group's commands
 */
function addMemberChanges(parent: Command, group?: string): void {
  const command = (name: string, description: string): Command =>
    parent.command(name).description(group ? `short for "${group} ${name}"` : description)
  command(
    'add',
    'add a node to the cluster; it votes as soon as it has all data. Succeeds if it is a member already',
  )
    .argument('<id>', 'node_id in the configuration of the new node')
    .argument('<host:port>', 'raft_bind in the configuration of the new node')
    .option('--replica', 'a read replica: it receives all data and serves reads, but never votes')
    .refusesOption(
      '--edge',
      'use --replica for a read replica. An edge joins with a token from "join-token --edge"',
    )
    .examples(
      'raft-nginx members add node3 10.0.0.4:8186',
      'raft-nginx members add far0 10.0.1.1:8186 --replica',
    )
    .writes(add)
  command(
    'remove',
    'remove a member or an edge from the cluster. Its agent keeps running: stop it yourself. Succeeds if it is neither',
  )
    .argument('<id>', 'node_id, as in "members" or "edges"')
    .examples('raft-nginx members remove node3')
    .writes(remove)
}

function addTransfer(command: Command): Command {
  return command
    .description('make another member the leader, for example before you stop the current one')
    .argument('[id]', 'the new leader (default: the member with the most complete log)')
    .examples('raft-nginx leader set', 'raft-nginx leader set node1')
    .writes(transfer)
}
