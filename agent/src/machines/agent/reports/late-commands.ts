/** The problem of a route that calls a command after its response has begun, on a node from which the request must move. */
import type { NodeStatus } from '../../../store/api/node-api.ts'
import type { Found } from '../../shared/effect-problems.ts'
import type { DeployedMachine } from '../machine.ts'
import type { Current } from '../records.ts'
import { sendsCommands } from '../view.ts'

const RISK =
  'has lost a command, because a route called it after its response had begun, on a node that does not lead'
const REMEDY = 'Let the route pass that work to waitUntil before it responds, and deploy that'

export function lateCommandProblems(
  { findings }: DeployedMachine,
  { head }: Current,
  status: NodeStatus,
): Found[] {
  if (!findings.hasLateCommand || (head.database && sendsCommands(status))) return []
  return [['late-command', RISK, `${REMEDY}; or serve the route only from voters`]]
}
