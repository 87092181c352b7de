/** Tells systemd's watchdog that the event loop runs: see `WatchdogSec` in systemd.service(5). */

import { spawn } from 'node:child_process'
import type { Socket } from 'node:net'
import type { Logger } from '../pure/logger.ts'
import { BEAT_MS, onBeat } from './beat.ts'

/** Node cannot send to a datagram socket. A small shell starts the program, because forking the agent would hold it up. */
const NOTIFIER = 'while read -r line; do systemd-notify "$line"; done'
/** So a single notice may get lost. */
const NOTICES_PER_TIMEOUT = 4

/** An entry of SQL or of a custom engine may take long. All nodes would be killed at it, again after each start. */
const PATIENT_USEC = 3_600_000_000

/** Does nothing unless systemd watches this process. Runs until the process ends. */
export function feedWatchdog(logger: Logger, { isPatient }: { readonly isPatient: boolean }): void {
  const { WATCHDOG_USEC: timeout, WATCHDOG_PID: pid = String(process.pid) } = process.env
  const timeoutMs = Number(timeout) / 1000
  if (!(timeoutMs > 0) || pid !== String(process.pid)) return
  let input: Socket | null = null
  const start = (): Socket => {
    const child = spawn('/bin/sh', ['-c', NOTIFIER], { stdio: ['pipe', 'ignore', 'inherit'] })
    const onEnd = () => {
      input = null
    }
    child.on('error', error =>
      logger.warn(
        { err: error },
        "cannot notify systemd's watchdog, so systemd may restart this process",
      ),
    )
    child.on('close', onEnd).unref()
    return (child.stdin as Socket).on('error', () => {}).unref()
  }
  const notify = (): void => {
    input ??= start()
    input.write(isPatient ? `WATCHDOG_USEC=${PATIENT_USEC}\n` : 'WATCHDOG=1\n')
  }
  notify()
  onBeat(Math.ceil(timeoutMs / NOTICES_PER_TIMEOUT / BEAT_MS) * BEAT_MS, notify)
}
