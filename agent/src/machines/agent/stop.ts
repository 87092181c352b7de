/** What a stopping agent does for its state machines while it is still a full part of the cluster. */

import { once } from 'node:events'
import { setTimeout as pause } from 'node:timers/promises'
import { waitUntilEmpty } from '../../lib/os/sockets.ts'
import { pollUntil } from '../../lib/os/wait.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import type { VisitorServer } from './entries/visitors/server.ts'
import type { Visitors } from './entries/visitors/visitors.ts'
import type { Machines } from './machines.ts'
import type { MachineProcess } from './processes/machine-process.ts'

/** How long to wait for a request on a connection that nginx has just opened. */
const ARRIVAL_MS = 100
/** This leaves time for a request of 5 s, which nginx may begin for one more second on a connection that it has kept. */
const DRAIN_MS = 6_000
/** The rest of the stop takes 1.8 s at most, and systemd and Docker wait 10 s. */
const TOTAL_MS = 8_000
const POLL_MS = 50

export interface ServedMachines {
  readonly machines: Machines
  readonly visitors: Visitors
  readonly visitorServer: VisitorServer
}

/** @param resign lets another node lead, so that other gateways send no more visitors here. It is null on an edge */
export async function prepareStop(
  { machines, visitors: { unfinished }, visitorServer }: ServedMachines,
  resign: (() => Promise<void>) | null,
  log: Logger,
): Promise<void> {
  const end = performance.now() + TOTAL_MS
  await visitorServer.leave().catch(err => log.error({ err }, 'cannot lead visitors to the relay'))
  if (machines.deployed().length === 0) return
  if (resign !== null) {
    const resigned = new AbortController()
    await machines.prepareStop(once(resigned.signal, 'abort'))
    await resign()
    resigned.abort()
  }
  await pause(ARRIVAL_MS)
  const drainEnd = Math.min(performance.now() + DRAIN_MS, end)
  await waitUntilEmpty(unfinished, drainEnd - performance.now())
  if (unfinished.responses > 0)
    log.warn({ requests: unfinished.responses }, "stops before some visitors' requests have ended")
  const waits = machines.deployed().map(async ({ machine }) => {
    if (await endsLateWork(machine.running(), drainEnd)) return
    log.warn({ machine: machine.records.name }, 'stops before the work of `waitUntil` has ended')
  })
  await Promise.all(waits)
}

/** Waits for the work that routes have passed to `waitUntil`. @returns false if some is left at the time `end` */
async function endsLateWork(process: MachineProcess | null, end: number): Promise<boolean> {
  if (process === null) return true
  let left = 0
  const isDone = async (): Promise<boolean> => {
    left = await process.call('countLateWork').catch(() => 0)
    return left === 0
  }
  const done = pollUntil(isDone, { timeoutMs: end - performance.now(), pollMs: POLL_MS })
  // A process that hangs gives no reply.
  const waitMs = Math.max(POLL_MS, end - performance.now())
  await Promise.race([done, pause(waitMs, undefined, { ref: false })])
  return left === 0
}
