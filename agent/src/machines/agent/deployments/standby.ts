/**
 * Starts the trial process of the next deployment in advance, because a deployment spends most of its time starting processes. The
 * sandbox of this process already shows the directory of the state machine that was deployed last. Code of any other machine would see
 * that directory too, so only a request that sets `standby`, as that of `dev` does, gets this process.
 */
import type { Cancel } from '../../../lib/os/clock.ts'
import type { DeployedMachine, MachineAgent } from '../machine.ts'
import type { MachineProcess } from '../processes/machine-process.ts'
import { type SideOptions, sideOwner, sideProcess } from '../processes/side-process.ts'

/** The delay after a deployment, so that starting the process does not slow down the first requests to the new version. */
const START_AFTER_MS = 100

export class Standby {
  readonly #agent: MachineAgent
  readonly #find: (name: string) => DeployedMachine | null
  #waiting: {
    readonly machine: DeployedMachine
    readonly stateBytesMax: number | undefined
    readonly process: Promise<MachineProcess | null>
  } | null = null
  #cancelStart: Cancel = () => {}
  #isClosed = false
  #name = ''

  /** @param find returns a machine if it is deployed */
  constructor(agent: MachineAgent, find: (name: string) => DeployedMachine | null) {
    this.#agent = agent
    this.#find = find
  }

  /** The machine that was deployed last, unless it has been removed. */
  get machine(): DeployedMachine | null {
    return this.#find(this.#name)
  }

  /** Returns the waiting process if it fits these options, and else starts one with `sideProcess`. */
  async take(options: SideOptions): Promise<MachineProcess> {
    const waiting = this.#waiting
    const fits =
      waiting?.machine === options.machine && waiting.stateBytesMax === options.stateBytesMax
    if (fits) this.#waiting = null
    this.#drop()
    const process = fits ? await waiting.process : null
    if (process === null || process.hasEnded) return sideProcess(this.#agent, options)
    process.handTo(sideOwner(this.#agent, options))
    return process
  }

  /** Call it after a deployment, also after one that was refused. @param name null if the code has told none */
  renew(name: string | null, stateBytesMax: number): void {
    if (name !== null && this.#find(name) !== null) this.#name = name
    const { machine } = this
    this.#drop()
    if (machine === null || this.#isClosed) return
    this.#cancelStart = this.#agent.clock.after(START_AFTER_MS, () => {
      const started = sideProcess(this.#agent, { machine, subject: () => null, stateBytesMax })
      // The deployment then starts a process itself, and reports the error.
      this.#waiting = { machine, stateBytesMax, process: started.catch(() => null) }
    })
  }

  close(): void {
    this.#isClosed = true
    this.#drop()
  }

  #drop(): void {
    this.#cancelStart()
    void this.#waiting?.process.then(process => process?.kill('no deployment needs it'))
    this.#waiting = null
  }
}
