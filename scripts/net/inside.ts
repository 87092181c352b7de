/**
 * Runs a command in Linux namespaces of its own. When it exits, its mounts, networks and processes
 * are gone.
 */

import { spawn } from 'node:child_process'
import { messageOf } from '../../agent/src/lib/pure/error-message.ts'
import { childrenOf } from '../lib/processes.ts'
import { run } from './tools.ts'

const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const
const MOUNTS = ['--mount', '--propagation', 'private']
/** When the first process of the namespace exits, the kernel kills all others. */
const MACHINE = [...MOUNTS, '--net', '--pid', '--fork', '--kill-child', '--mount-proc']
/** Environment variable that is set inside. */
const INSIDE = 'FAULTS_INSIDE'

export type Enclosure = 'mounts' | 'machine'

/** Whether this process runs inside. */
export function isInside(): boolean {
  return process.env[INSIDE] !== undefined
}

/** @returns why namespaces cannot be used here, or null */
export async function whyNoMachine(): Promise<string | null> {
  try {
    // Includes `ip`, because without it not even the loopback interface would be up.
    await run('unshare', [...MACHINE, 'ip', 'link', 'set', 'lo', 'up'])
    return null
  } catch (error) {
    return messageOf(error)
  }
}

/**
 * @param kind `mounts`: its own mounts; `machine`: also its own network and process ids
 * @returns the exit code
 */
export function inside(kind: Enclosure, command: readonly string[]): Promise<number> {
  const options = kind === 'mounts' ? MOUNTS : MACHINE
  const child = spawn('unshare', [...options, ...command], {
    stdio: 'inherit',
    env: { ...process.env, [INSIDE]: kind },
  })
  // Ctrl-C reaches all processes; this one waits for the command to exit. `unshare --fork` does not
  // forward signals.
  for (const signal of SIGNALS) process.on(signal, () => pass(child.pid, signal))
  return new Promise((resolve, reject) => {
    child.once('error', reject)
    child.once('exit', (code, signal) => {
      if (signal !== null) reject(new Error(`the command was killed by ${signal}`))
      else resolve(code ?? 1)
    })
  })
}

function pass(pid: number | undefined, signal: NodeJS.Signals): void {
  if (pid === undefined) return
  const [first = pid] = childrenOf(pid)
  try {
    process.kill(first, signal)
  } catch {
    // It has exited in the meantime.
  }
}
