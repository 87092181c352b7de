import { agentPid } from './agent-server.ts'
import type { NodePlace } from './layout.ts'
import { childrenOf, commandLine } from './processes.ts'

const TITLE = 'raft-nginx machine'

/** The ids of the processes of a node's modules, oldest first. */
export function moduleProcesses(node: NodePlace): number[] {
  const agent = agentPid(node)
  return agent === null ? [] : childrenOf(agent).filter(pid => commandLine(pid).startsWith(TITLE))
}
