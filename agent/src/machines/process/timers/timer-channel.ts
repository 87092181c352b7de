/** Carries the commands and queries of timers and actions to the runner. They belong to no request. */
import { Rejection } from '../../../sdk/machine/contract/rejection.ts'
import type { Channel } from '../../../sdk/machine/database/inner-calls.ts'
import type { CallerId } from '../../shared/caller-id.ts'
import type { Handler } from '../../shared/handler-note.ts'
import type { AgentLink } from '../agent-link.ts'
import type { Runner } from '../runner.ts'

export const NO_REQUEST = -1

const FAILURES = {
  refused: 'the cluster has not stored a command',
  unknown: 'it is unknown whether the cluster has stored a command',
  dropped: 'a call has waited too long for its turn',
  elsewhere: 'this process no longer serves the state machine',
}

/** The cause is outside the state machine, and `status` shows it. */
export class NotServed extends Error {}

/** @param handler names the timer or action. It is missing for the scheduler's own calls */
export function timerChannel(
  agent: AgentLink,
  runner: Runner,
  callerId: CallerId,
  handler?: Handler,
): Channel {
  return {
    async propose(bytes) {
      const problem = agent.view.mayRun ? null : await agent.call('prepare', NO_REQUEST)
      if (problem !== null) throw new NotServed(problem.detail)
      const proposal = { bytes, idempotency: null, request: NO_REQUEST, callerId, handler }
      const result = unwrapped(await runner.propose({ ...proposal, isOfTimer: true }))
      if (result.kind === 'done') return result.value as Uint8Array
      throw result instanceof Rejection ? result : new Error(result.code)
    },
    query: async bytes =>
      unwrapped(
        await runner.query(agent.view.sequence, { bytes, callerId, handler, isOfTimer: true }),
      ),
  }
}

function unwrapped<Value>(
  outcome: keyof typeof FAILURES | { thrown: unknown } | { value: Value },
): Value {
  if (typeof outcome === 'string') throw new NotServed(FAILURES[outcome])
  if ('thrown' in outcome) throw outcome.thrown
  return outcome.value
}
