/** Faults of a deployed state machine. Both come again and again until they are ended, so that they meet the other faults. */

import { setTimeout as sleep } from 'node:timers/promises'
import { machineProcesses } from '../../../lib/machine-processes.ts'
import { signalIfAlive } from '../../../lib/processes.ts'
import type { Fault, FaultTargets, StartFault } from '../fault-targets.ts'

const PAUSE_MS = { min: 200, max: 2_500 }
/** The command would wait for a minute for a node that is paused. */
const DEPLOY_MS = 30_000

/** Other faults may make a deployment fail. This goes on until one of the run has succeeded, so that a new version is tested. */
export const deploy: StartFault = async targets => {
  const fault = repeated(targets, 'deployments', async () => {
    const node = await targets.victim(0.3, 'free')
    const ended = node && (await targets.deployments?.deployNext(node, DEPLOY_MS))
    if (ended) targets.logEvent(`deployment at ${node.id}: ${ended.output}`)
    if (ended?.isDone) targets.hasDeployed = true
  })
  return { ...fault, mustGoOn: () => !targets.hasDeployed }
}

/** Also hits the process that tries a new version, and that of the version before. */
export const killMachine: StartFault = async targets =>
  repeated(targets, "kill -9 of machines' processes", async () => {
    const node = await targets.victim()
    const pids = node === null ? [] : machineProcesses(node)
    if (node === null || pids.length === 0) return
    if (!signalIfAlive(targets.chance.oneOf(pids), 'SIGKILL')) return
    targets.killedMachines++
    targets.logEvent(`kill -9 of a machine's process on ${node.id}`)
  })

function repeated({ chance }: FaultTargets, what: string, act: () => Promise<void>): Fault {
  let isOver = false
  const done = (async () => {
    while (!isOver) {
      await act()
      await sleep(chance.within(PAUSE_MS.min, PAUSE_MS.max))
    }
  })()
  // The error is reported by `heal`.
  done.catch(() => undefined)
  return {
    what,
    heal: () => {
      isOver = true
      return done
    },
  }
}
