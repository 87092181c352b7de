/** What clients and operators are told about the findings of a state machine in memory. No text quotes the state. */

import { notServingProblem, type Problem } from '../../../platform/http/reply.ts'
import type { NodeStatus } from '../../../store/api/node-api.ts'
import { STATE_MIB } from '../../../types/machines.ts'
import { fullProblem, SEE_SHOW } from '../../shared/client-problems.ts'
import type { Found } from '../../shared/effect-problems.ts'
import { type Findings, HEAP_SHARE } from '../../shared/protocol.ts'
import type { Current } from '../records.ts'
import { sendsCommands } from '../view.ts'

export const HALTED: Problem = notServingProblem(
  `this state machine serves only local reads, because no node can repeat its stored commands; nothing was changed. An operator can ${SEE_SHOW}`,
)

/** Why no command may run. */
export function refusalFor({ halt, heapShare }: Findings): Problem | null {
  if (halt !== null) return HALTED
  return heapShare >= HEAP_SHARE.FULL ? fullProblem('the state fills its heap') : null
}

export function haltProblem(differences: string, current: Current): Found {
  const { file } = current.deployment
  const argument = /^\w[\w.-]*$/.test(file) ? file : 'FILE'
  return [
    'halted',
    `takes no commands, because no node can repeat what clients were told. A replay differs in ${differences}${versionsText(current)}`,
    `Local reads show what the replay gives. To go on with that, run "raft-nginx machine deploy ${argument} --replay --force"`,
  ]
}

/** Returns '' unless another version of Node.js has computed the stored state. */
export function versionsText({ snapshot: { nodeVersion = process.version } }: Current): string {
  if (nodeVersion === process.version) return ''
  return `. This node has Node.js ${process.version}, but the leader that stored the state had ${nodeVersion}, which may compute other results`
}

export function problemsOfHeap({ heapShare }: Findings): Found[] {
  if (heapShare < HEAP_SHARE.WARNING) return []
  const isFull = heapShare >= HEAP_SHARE.FULL
  const percent = (share: number): string => `${Math.floor(100 * share)} %`
  return [
    [
      isFull ? 'heap-full' : 'heap',
      `${isFull ? 'takes no commands' : 'is nearly full'}: its state needs ${percent(heapShare)} of its heap, and the limit is ${percent(HEAP_SHARE.FULL)}`,
      `Make the state smaller, or run "raft-nginx machine deploy FILE --max-state MIB": from ${STATE_MIB.default} up to ${STATE_MIB.max}, the heap grows with it`,
    ],
  ]
}

const RISK =
  'has lost a command, because a route called it after its response had begun, on a node that does not lead'
const REMEDY = 'Let the route pass that work to waitUntil before it responds, and deploy that'

/** The problem of a route that calls a command after its response has begun, on a node from which the request must move. */
export function lateCommandProblems(
  { hasLateCommand }: Findings,
  { head }: Current,
  status: NodeStatus,
): Found[] {
  if (!hasLateCommand || (head.database && sendsCommands(status))) return []
  return [['late-command', RISK, `${REMEDY}; or serve the route only from voters`]]
}
