/** Finds out whether this host allows a sandbox, and with which options of bwrap(1). */
import { execFile } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { parsedOrNull } from '../../../../shared/lib/parsed-or-null.ts'

/** `PATH` is not searched: it may have a directory in which a module can put a program of this name. */
export const BWRAP_FILES: readonly string[] = ['/usr/bin/bwrap', '/usr/local/bin/bwrap']

const PROBE_MS = 20_000
const COMMON = '--unshare-pid --die-with-parent --new-session --cap-drop ALL --dev-bind / /'
/** Root owns the disks' devices, which hold the hidden files too. */
const WITHOUT_DISKS = '--dev /dev --bind-try /dev/shm /dev/shm'
/** In a user namespace, root could not use the files of other users. None of these capabilities can undo a mount. */
const AS_ROOT =
  '--cap-add CAP_DAC_OVERRIDE --cap-add CAP_FOWNER --cap-add CAP_CHOWN --cap-add CAP_NET_BIND_SERVICE --proc /proc --ro-bind /proc/sys /proc/sys'
/** Linux refuses a new /proc where parts of the old one are covered, as in many containers. */
const AS_USER = ['--unshare-user --proc /proc', '--unshare-user --ro-bind /proc /proc']

const SHORTAGE = /memory|temporarily unavailable|Too many open files|Interrupted/
const NO_NAMESPACE_LEFT = /ENOSPC|No space left/

/** The start of a command line, or why there can be none and what the operator can do. */
export type Support = { readonly command: readonly string[] } | { readonly lack: string }

/** @throws Error if the attempt has failed for a reason that may pass */
export async function findSupport(files: readonly string[] = BWRAP_FILES): Promise<Support> {
  if (process.platform !== 'linux') return { lack: 'only Linux has one' }
  const program = files.find(existsSync)
  if (program === undefined)
    return { lack: 'bubblewrap is missing. Install that package, and restart the agent' }
  const isRoot = process.getuid?.() === 0
  const choices = isRoot ? [AS_ROOT, ...AS_USER].map(each => `${each} ${WITHOUT_DISKS}`) : AS_USER
  let refusal: string | null = null
  for (const choice of choices) {
    const options = `${COMMON} ${choice}`.split(' ')
    refusal = await refusalOf(program, options)
    if (refusal === null) return { command: [program, ...options] }
  }
  return {
    lack: `the host refuses it (${refusal}). Allow bwrap to use user namespaces, in the kernel, AppArmor or the container's options, and restart the agent`,
  }
}

function refusalOf(program: string, options: readonly string[]): Promise<string | null> {
  const args = [...options, '/bin/sh', '-c', ':']
  return new Promise((resolve, reject) => {
    execFile(program, args, { env: {}, timeout: PROBE_MS }, (error, _, stderr) => {
      const [message = ''] = stderr.split(/\n|, likely|\. /)
      if (error === null) resolve(null)
      else if (error.code === 1 && isPermanent(message)) resolve(message)
      else reject(new Error(`bubblewrap has failed: ${message || error.signal || error.code}`))
    })
  })
}

function isPermanent(message: string): boolean {
  if (!NO_NAMESPACE_LEFT.test(message)) return /^bwrap: /.test(message) && !SHORTAGE.test(message)
  // Linux gives the same error whether namespaces are turned off or used up.
  return ['user', 'pid', 'mnt'].some(
    kind =>
      parsedOrNull(() => readFileSync(`/proc/sys/user/max_${kind}_namespaces`, 'utf8')) === '0\n',
  )
}
