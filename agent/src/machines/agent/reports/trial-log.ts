/** Logs what new code writes while a deployment tries it. */

import type { DeployedMachine } from '../machine.ts'
import { type LineSink, MachineLog } from './machine-log.ts'

export interface TrialContext {
  readonly log: MachineLog
  /** The state machine that was last deployed from a file of this name. */
  machineFrom(file: string): DeployedMachine | undefined
}

interface TrialLog {
  readonly log: LineSink
  /** Call it if the code does not load. @throws its argument */
  onFailure(error: unknown): never
}

/**
 * A deployment usually loads the code twice, and both loads print the same lines. So the lines of the first load are logged
 * only if it fails.
 * @param machine null for the first load, which finds out the machine's name
 */
export function trialLogOf(
  context: TrialContext,
  machine: DeployedMachine | null,
  file: string,
): TrialLog {
  // The file is the best guess at the name.
  const likely = machine ?? context.machineFrom(file)
  const version = (likely?.current()?.deployment.version ?? 0) + 1
  const log = context.log.sinkFor(likely?.records.name ?? '', version, !machine && !!likely)
  const held = new MachineLog()
  return {
    log: machine === null ? held.sinkFor('', version) : log,
    onFailure(error) {
      for (const line of held.after(0)) log(line, line.dropped)
      throw error
    },
  }
}
