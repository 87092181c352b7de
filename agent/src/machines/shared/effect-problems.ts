/** What authors and operators are told about a timer or a network call in a handler. */
import type { Effect } from '../../sdk/machine/effects.ts'

export type Found = readonly [kind: string, risk: string, remedy: string]

const TEXTS = {
  memory: {
    timer:
      'starts a timer in a command. What the timer changes is not stored, so later commands can give other results in a replay',
    network:
      'uses the network in a command, as with fetch. The call is made even if the command is not stored, and is never retried',
    remedy:
      'Store a deadline in the state, and call out from a route; or use a state machine with a database, which has timers and actions',
  },
  database: {
    timer:
      'starts a timer in a command, query or migration. The timer runs even if the transaction is undone, and a restart loses it',
    network:
      'uses the network in a command, query or migration, as with fetch. The call is made even if the transaction is undone, and is never retried',
    remedy: "Let a command schedule an action or another command with after(ms, 'name', args)",
  },
}

type MachineKind = keyof typeof TEXTS

/** Only a state machine in memory has such problems. One with a database gets warnings. */
export function effectProblem(effect: Effect): Found {
  return [effect, TEXTS.memory[effect], TEXTS.memory.remedy]
}

export function effectWarning(kind: MachineKind, effect: Effect): string {
  return `the state machine ${TEXTS[kind][effect]}. ${TEXTS[kind].remedy}`
}
