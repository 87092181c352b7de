/**
 * Starts and watches the server processes of demo, tests, fault runs and benchmarks.
 *
 * `launch` starts one that belongs to this process. `startServer` starts one that outlives it: later commands find that
 * by its pid file, and check that the process is really that server.
 */

import { spawn } from 'node:child_process'
import {
  closeSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { constants } from 'node:os'
import { dirname, join } from 'node:path'
import { poll } from './until.ts'

/** Index of `num_threads` in `statOf`, see proc_pid_stat(5). */
const THREADS = 17

export interface Server {
  readonly pidFile: string
  /** a part of the command line that no other process has, to detect reused process ids */
  readonly mark: string
  /**
   * the process is also recognised by open files below this directory, because nginx under its own
   * loader has another command line
   */
  readonly folder?: string
}

export interface Command {
  readonly program: string
  readonly args: readonly string[]
  /** file that receives its output; default: `Started.output` */
  readonly logFile?: string
  /** added to the environment of this process */
  readonly env?: Readonly<Record<string, string>>
  /** network namespace created by `ip netns`; null (default): that of this process */
  readonly namespace?: string | null
}

/** A started process. */
export interface Started {
  readonly pid: number
  /** null while it runs, else its exit code or signal */
  ended(): string | null
  /** its stdout and stderr so far, unless it has a log file */
  output(): string
  kill(signal: NodeJS.Signals): void
  /** Sends the signal, SIGKILL by default, and waits until the process has exited. */
  end(signal?: NodeJS.Signals): Promise<void>
}

/**
 * @param isDetached in a session of its own, so that neither Ctrl-C nor the end of this process stops it
 * @throws Error if the program cannot be run
 */
export function launch(command: Command, isDetached = false): Started {
  const { namespace = null, logFile } = command
  const [program, ...args] = commandIn(namespace, [command.program, ...command.args])
  const log = logFile === undefined ? 'pipe' : openSync(logFile, 'a')
  const env = { ...serverEnvironment(), ...command.env }
  const child = spawn(program, args, { stdio: ['ignore', log, log], detached: isDetached, env })
  if (log !== 'pipe') closeSync(log)
  if (child.pid === undefined) {
    child.once('error', () => undefined)
    throw new Error(`cannot start ${program}: it is missing or not executable`)
  }
  if (isDetached) child.unref()
  let output = ''
  for (const stream of [child.stdout, child.stderr]) {
    stream?.setEncoding('utf8').on('data', (text: string) => {
      output += text
    })
  }
  const exited = new Promise(resolve => child.once('exit', resolve))
  return {
    pid: child.pid,
    ended() {
      if (child.signalCode !== null) return `signal ${child.signalCode}`
      return child.exitCode === null ? null : `exit code ${child.exitCode}`
    },
    output: () => output,
    kill: signal => void child.kill(signal),
    async end(signal = 'SIGKILL') {
      child.ref()
      child.kill(signal)
      await exited
    },
  }
}

export async function startServer(
  server: Server,
  command: Command & { readonly logFile: string },
): Promise<Started> {
  mkdirSync(dirname(server.pidFile), { recursive: true })
  const started = launch(command, true)
  writeFileSync(server.pidFile, `${started.pid}\n`)
  return started
}

/**
 * The command that runs `command` in a network namespace. nsenter replaces itself by the program
 * and, unlike `ip netns exec`, keeps no copy of the mounts.
 */
export function commandIn(
  namespace: string | null,
  command: readonly [string, ...string[]],
): readonly [string, ...string[]] {
  return namespace === null
    ? command
    : ['nsenter', `--net=/run/netns/${namespace}`, '--', ...command]
}

/** Process id of the server, or null if it does not run. */
export function runningPid({ pidFile, mark, folder }: Server): number | null {
  let text: string
  try {
    text = readFileSync(pidFile, 'utf8')
  } catch {
    return null
  }
  const pid = Number.parseInt(text, 10)
  if (!Number.isInteger(pid) || pid <= 1) return null
  const line = commandLine(pid)
  const known = line.includes(mark) || (line === '' && isBecoming(pid))
  return known || (folder !== undefined && hasOpen(pid, folder)) ? pid : null
}

/**
 * Whether the process is about to execute another program, as nsenter does. It has no command line
 * then; on a busy host this can take some time. Zombies and kernel threads have none either, but
 * they also have no memory.
 */
function isBecoming(pid: number): boolean {
  return /^VmSize:/m.test(procFile(pid, 'status'))
}

/** Whether the process was stopped by SIGSTOP. */
export function isPaused(pid: number): boolean {
  return stateOf(pid) === 'T'
}

/** Whether the process has a handler for the signal. */
export function catches(pid: number, signal: NodeJS.Signals): boolean {
  const caught = /^SigCgt:\s*([0-9a-f]+)$/m.exec(procFile(pid, 'status'))?.[1] ?? '0'
  return ((BigInt(`0x${caught}`) >> BigInt(constants.signals[signal] - 1)) & 1n) === 1n
}

/**
 * Signals the whole process group, such as nginx with its workers. Does nothing if the group has
 * ended.
 */
export function signalGroup(pid: number, signal: NodeJS.Signals): void {
  try {
    process.kill(-pid, signal)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ESRCH') throw error
  }
}

/**
 * Waits until all processes of the group have exited.
 * @returns false if some still run after this time
 */
export async function groupEnds(pid: number, withinMs: number): Promise<boolean> {
  return (await poll(() => !groupLives(pid), withinMs)) !== null
}

/** Sends SIGTERM, also to a paused process, and SIGKILL if it does not exit in time. */
export async function endServer(
  server: Server,
  graceMs: number,
): Promise<'ended' | 'killed' | 'none'> {
  const pid = runningPid(server)
  if (pid !== null) {
    signalGroup(pid, 'SIGCONT')
    process.kill(pid, 'SIGTERM')
    if (!(await groupEnds(pid, graceMs))) {
      signalGroup(pid, 'SIGKILL')
      await groupEnds(pid, graceMs)
      rmSync(server.pidFile, { force: true })
      return 'killed'
    }
  }
  rmSync(server.pidFile, { force: true })
  return pid === null ? 'none' : 'ended'
}

/**
 * Sends SIGKILL to the process group.
 * @returns false if the server did not run
 */
export async function killServer(server: Server): Promise<boolean> {
  const pid = runningPid(server)
  if (pid === null) return false
  signalGroup(pid, 'SIGKILL')
  await groupEnds(pid, 5_000)
  rmSync(server.pidFile, { force: true })
  return true
}

/** For a process that was found in a list, and may have exited since. @returns false if it has */
export function signalIfAlive(pid: number, signal: NodeJS.Signals): boolean {
  try {
    return process.kill(pid, signal)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ESRCH') throw error
    return false
  }
}

/** Ids of all visible processes. */
export function processIds(): number[] {
  return readdirSync('/proc')
    .filter(name => /^[0-9]+$/.test(name))
    .map(Number)
}

/** Arguments joined by spaces; empty for zombies and processes that have exited. */
export function commandLine(pid: number): string {
  return procFile(pid, 'cmdline').replaceAll('\0', ' ').trimEnd()
}

/** `NAME=value` pairs, each ended by NUL; empty if it may not be read. */
export function environmentOf(pid: number): string {
  return procFile(pid, 'environ')
}

/** Targets of its file descriptors, such as a path or `socket:[123]`. */
export function openFiles(pid: number): string[] {
  const folder = `/proc/${pid}/fd`
  return namesIn(folder).flatMap(name => {
    try {
      return readlinkSync(join(folder, name))
    } catch {
      // The descriptor was closed in the meantime.
      return []
    }
  })
}

/** Resident memory; 0 if the process has exited. */
export function residentBytes(pid: number): number {
  return Number(/^VmRSS:\s*([0-9]+) kB$/m.exec(procFile(pid, 'status'))?.[1] ?? 0) * 1024
}

/** Child processes, such as nginx's workers. */
export function childrenOf(pid: number): number[] {
  const children = procFile(pid, `task/${pid}/children`)
  return children.split(' ').filter(Boolean).map(Number)
}

/** A process, its children, their children, and so on. */
export function withDescendants(pid: number): number[] {
  return [pid, ...childrenOf(pid).flatMap(withDescendants)]
}

/** Processes that have a file below the directory open, or name one in their command line. */
export function processesUsing(directory: string): number[] {
  return processIds().filter(
    pid =>
      pid !== process.pid &&
      (commandLine(pid).includes(`${directory}/`) || hasOpen(pid, directory)),
  )
}

function hasOpen(pid: number, directory: string): boolean {
  return openFiles(pid).some(path => path.startsWith(`${directory}/`))
}

/** Empty if the process has exited or belongs to another user. */
function namesIn(folder: string): string[] {
  try {
    return readdirSync(folder)
  } catch {
    return []
  }
}

function groupLives(group: number): boolean {
  try {
    process.kill(-group, 0)
  } catch {
    return false
  }
  // kill() still finds zombies, which only their parent can remove.
  return processesOfGroup(group).length > 0
}

/** The processes of a process group that have not finished. */
export function processesOfGroup(group: number): number[] {
  // A zombie with more than one thread is not finished: a thread in fsync, for example, still holds
  // sockets and files.
  return processIds().filter(pid => {
    const fields = statOf(pid)
    const ended = fields[0] === 'Z' || fields[0] === 'X'
    return Number(fields[2]) === group && !(ended && Number(fields[THREADS]) <= 1)
  })
}

function stateOf(pid: number): string {
  return statOf(pid)[0] ?? ''
}

/**
 * Fields of /proc/PID/stat from the state on. The process name before them may contain spaces and
 * parentheses.
 */
function statOf(pid: number): string[] {
  const text = procFile(pid, 'stat')
  return text.slice(text.lastIndexOf(')') + 2).split(' ')
}

function procFile(pid: number, name: string): string {
  try {
    return readFileSync(`/proc/${pid}/${name}`, 'utf8')
  } catch {
    return ''
  }
}

/**
 * Agents read settings from RAFT_NGINX_*. Variables that were exported for one node must not reach
 * all of them.
 */
export function serverEnvironment(): NodeJS.ProcessEnv {
  const kept = Object.entries(process.env).filter(([name]) => !name.startsWith('RAFT_NGINX_'))
  // The loader for TypeScript is only for this process.
  return Object.fromEntries(kept.filter(([name]) => name !== 'NODE_OPTIONS'))
}
