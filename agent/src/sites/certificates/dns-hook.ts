/**
 * Runs the operator's DNS hook: the program in the setting `certificates.dns_hook`, which adds and
 * deletes the TXT records of DNS-01 challenges. `validation.ts` calls it during an order.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { dirname } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { privateTmp } from '../../lib/os/temporary-directory.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import type { Challenge } from './store.ts'

const HOOK_MS = 600_000
/** This many characters from the end of the hook's stderr go into the error message. */
const OUTPUT_CHARS = 300

export const NO_DNS_HOOK =
  'wildcards and --dns need the setting certificates.dns_hook in the configuration of every voter; the hook that comes with raft-nginx is agent/dist/dns-hook.js'

/**
 * Runs `HOOK present|cleanup _acme-challenge.shop.example. VALUE`, without a shell.
 * @param hook the program's path. It must come from this host's configuration and never from the
 * store, because otherwise anybody who can write the store could run commands
 */
export async function runDnsHook(
  hook: string | null,
  action: 'present' | 'cleanup',
  { at: recordName, value }: Challenge,
  signal: AbortSignal,
): Promise<void> {
  if (hook === null) throw new Error(NO_DNS_HOOK)

  const { PATH = '/usr/bin:/bin' } = process.env
  const child = spawn(hook, [action, recordName, value], {
    // The shipped hook is a Node script, and the PATH of a service may not contain `node`.
    // Its temporary files may have credentials, which modules must not see.
    env: { ...process.env, TMPDIR: privateTmp(), PATH: `${PATH}:${dirname(process.execPath)}` },
    stdio: ['ignore', 'ignore', 'pipe'],
    timeout: HOOK_MS,
    killSignal: 'SIGKILL',
    signal,
  })

  let output = ''
  child.stderr.on('data', chunk => {
    output = `${output}${chunk}`.slice(-OUTPUT_CHARS)
  })

  const problem = await awaitFailure(child)
  child.stderr.destroy()
  if (problem !== null)
    throw new Error(`${hook} ${action} ${recordName} ${problem} ${output}`.trim())
}

/** Waits for the hook to end. Returns why it has failed, or null if it has succeeded. */
async function awaitFailure(child: ChildProcess): Promise<string | null> {
  const closed = new Promise(resolve => child.on('close', resolve))
  try {
    const [status] = await once(child, 'exit')
    if (status === 0) return null
    // Wait for the rest of the hook's stderr, but only briefly: a background process that the hook
    // has started may keep the pipe open.
    await Promise.race([closed, sleep(1_000)])
    return status === null ? 'was killed, or took over 10 minutes.' : `exited with ${status}.`
  } catch (error) {
    return `could not run: ${messageOf(error)}`
  }
}
