/** Starts the process of a child, with its limits. child.ts watches it from then on. */
import { type ChildProcess, spawn } from 'node:child_process'
import { closeSync, writeFileSync } from 'node:fs'
import { setPriority } from 'node:os'
import type { Readable } from 'node:stream'
import { type EntryPoint, entryFile } from '../os/package-files.ts'
import { nodeArguments } from '../os/worker-files.ts'
import { parsedOrNull } from '../pure/parsed-or-null.ts'
import { openErrorPipe } from './error-pipe.ts'

export interface LaunchOptions {
  readonly entry: EntryPoint
  /** Besides those of this process. */
  readonly nodeOptions?: readonly string[]
  /** The child gets none of the options of this process, which could load modules there. */
  readonly isBare?: boolean
  /** Default: that of this process. */
  readonly env?: NodeJS.ProcessEnv
  /** Default: the child writes to the agent's stdout and stderr. */
  readonly output?: 'inherit' | 'ignore'
  /** Gets the child's stderr, in place of `output`. */
  readonly readStderr?: (stderr: Readable) => void
  /** For a child that is not trusted: its channel uses pipe-port.ts in place of Node's IPC. */
  readonly hasPipe?: boolean
  /** The kernel refuses allocations beyond this (RLIMIT_DATA). */
  readonly dataKiBMax?: number
  /** Default: that of this process. */
  readonly nice?: number | undefined
  /** The command line of bubblewrap, up to the program. See sandboxed.ts. */
  readonly sandbox?: readonly string[] | undefined
  /** Open files, which the child gets as descriptors 4 and up. */
  readonly files?: readonly number[]
}

/** If the host runs out of memory, the kernel kills the child before the agent or nginx. See proc_pid_oom_score_adj(5). */
const OOM_SCORE = '500'
/** The pipe closes however the agent ends. A child that hangs could not notice that itself. */
const KILL_WHEN_ORPHANED = 'trap "" HUP INT TERM; read -r line; kill -KILL "$0" 2>/dev/null'

export function launch(options: LaunchOptions): ChildProcess {
  const { env = process.env, output = 'inherit', nice, sandbox, readStderr } = options
  const pipe = readStderr ? openErrorPipe() : null
  const errors = pipe?.writer ?? (readStderr ? 'pipe' : output)
  const [program = '', ...args] = [...(sandbox ?? []), ...commandOf(options)]
  const child = spawn(program, args, {
    env,
    // Ctrl-C would end bubblewrap before the child's last responses.
    detached: sandbox !== undefined,
    serialization: 'advanced',
    stdio: ['ignore', output, errors, options.hasPipe ? 'pipe' : 'ipc', ...(options.files ?? [])],
  })
  if (pipe !== null) closeSync(pipe.writer)
  const stderr = pipe?.reader ?? child.stderr
  if (stderr) readStderr?.(stderr)
  const { pid } = child
  if (pid === undefined) return child
  // If this fails, the child runs at the normal priority.
  if (nice !== undefined) parsedOrNull(() => setPriority(pid, nice))
  raiseOomScore(pid)
  // bubblewrap ends with the agent by itself.
  if (sandbox === undefined) killWhenOrphaned(child)
  return child
}

export function raiseOomScore(pid: number): void {
  // Only Linux has this file.
  parsedOrNull(() => writeFileSync(`/proc/${pid}/oom_score_adj`, OOM_SCORE))
}

function commandOf(options: LaunchOptions): string[] {
  const { entry, nodeOptions = [], isBare, dataKiBMax } = options
  const args = isBare
    ? [...nodeOptions, ...nodeArguments(entry)]
    : [...inheritedOptions(), ...nodeOptions, entryFile(entry)]
  if (dataKiBMax === undefined) return [process.execPath, ...args]
  // Node cannot set a limit for a process that it starts.
  return ['/bin/sh', '-c', `ulimit -d ${dataKiBMax}; exec "$@"`, 'sh', process.execPath, ...args]
}

/** With `--env-file`, a child would get variables that its `env` leaves out. */
function inheritedOptions(): string[] {
  return process.execArgv.filter(
    (word, at, all) =>
      !word.startsWith('--env-file') && !/^--env-file[\w-]*$/.test(all[at - 1] ?? ''),
  )
}

function killWhenOrphaned(child: ChildProcess): void {
  const args = ['-c', KILL_WHEN_ORPHANED, String(child.pid)]
  const guard = parsedOrNull(() => spawn('/bin/sh', args, { stdio: ['pipe', 'ignore', 'ignore'] }))
  // Without the guard, a child still ends when its channel closes, unless it hangs.
  guard?.on('error', () => {})
  child.once('exit', () => guard?.kill('SIGKILL'))
}
