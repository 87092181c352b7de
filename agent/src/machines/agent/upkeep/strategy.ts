/** The part of upkeep.ts that depends on where the state machine keeps its state. */
import type { Problem } from '../../../platform/http/reply.ts'
import type { Agent } from '../../../server/feature.ts'
import type { MachineProcess } from '../processes/machine-process.ts'
import type { Current, MachineRecords } from '../records.ts'

export interface UpkeepOptions extends Pick<Agent, 'node' | 'clientNode' | 'clock'> {
  readonly records: MachineRecords
  current(): Current | null
  /** The process of the current deployment, if it has its state. */
  running(): MachineProcess | null
}

/** One object serves one version. */
export interface UpkeepStrategy {
  /** Says why no command may run. `backlog` means that too many batches have followed the snapshot. */
  refusal(current: Current): Problem | 'backlog' | null
  isDue(current: Current): boolean
  run(current: Current, process: MachineProcess): Promise<void>
  /** From now on, what should be stored before the agent stops is due. @returns whether anything is left of that */
  prepareStop?(current: Current): boolean
  /** The stored snapshot with this id has not helped a node that differs. */
  askForSnapshot?(insteadOf: string): void
}
