/** Which sockets a process has open, and which belong to deployed state machines and to nginx. See proc(5). */
import { readdirSync, readFileSync, readlinkSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { codeOf } from './files.ts'

/**
 * A variable in the environment of each state machine's process. With it, an agent also knows the state machines of other agents of its user,
 * and the child processes that have outlived their parent.
 */
export const MACHINE_MARK = 'INSIDE_RAFT_NGINX_MODULE'

const PROCESSES_PER_TURN = 100
/** The process has ended, or belongs to another user. */
const NOT_READABLE: readonly unknown[] = ['ENOENT', 'ESRCH', 'EACCES', 'EPERM']

export type ProcessKind = 'machine' | 'nginx'

/**
 * The sockets of the processes that may run as the agent's user without being operators, by inode: all that have `MACHINE_MARK`,
 * their descendants, and nginx's workers.
 */
export async function socketsOfClients(): Promise<Map<number, ProcessKind>> {
  const pids = new Map<number, ProcessKind>()
  for (const [at, pid] of readdirSync('/proc').map(Number).filter(Boolean).entries()) {
    if (at % PROCESSES_PER_TURN === PROCESSES_PER_TURN - 1) await nextTurn()
    if (`\0${textOf(`/proc/${pid}/environ`)}`.includes(`\0${MACHINE_MARK}=`))
      pids.set(pid, 'machine')
    else if (isWorkerOfNginx(pid)) pids.set(pid, 'nginx')
  }
  const inodes = new Map<number, ProcessKind>()
  // The loop also visits the processes that it adds.
  for (const [pid, kind] of pids) {
    for (const child of childrenOfThreads(pid)) pids.set(child, kind)
    for (const inode of (await socketsOf(pid)) ?? []) inodes.set(inode, kind)
  }
  return inodes
}

/** Only in this network namespace, because the connections of other workers are not local ones. */
function isWorkerOfNginx(pid: number): boolean {
  const network = (of: number | 'self') => ifReadable(() => readlinkSync(`/proc/${of}/ns/net`))
  return (
    textOf(`/proc/${pid}/cmdline`).startsWith('nginx: worker') && network(pid) === network('self')
  )
}

function childrenOfThreads(pid: number): number[] {
  const threads = ifReadable(() => readdirSync(`/proc/${pid}/task`)) ?? []
  const children = threads.flatMap(thread =>
    textOf(`/proc/${pid}/task/${thread}/children`).split(' '),
  )
  return children.map(Number).filter(Boolean)
}

function textOf(path: string): string {
  return ifReadable(() => readFileSync(path, 'utf8')) ?? ''
}

/** Any other failure, such as a lack of descriptors, must not make a state machine an operator. */
function ifReadable<Value>(read: () => Value): Value | null {
  try {
    return read()
  } catch (error) {
    if (NOT_READABLE.includes(codeOf(error))) return null
    throw error
  }
}

/** The inodes of its sockets. Null if it runs as another user. It may have 100,000, so this does not block. */
export async function socketsOf(pid: number): Promise<Set<number> | null> {
  const inodes = new Set<number>()
  try {
    for (const [at, fd] of (await readdir(`/proc/${pid}/fd`)).entries()) {
      if (at % 500 === 499) await nextTurn()
      inodes.add(Number(/^socket:\[(\d+)/.exec(linkOrEmpty(`/proc/${pid}/fd/${fd}`))?.[1]))
    }
  } catch (error) {
    if (codeOf(error) !== 'ENOENT') return null
  }
  return inodes
}

function linkOrEmpty(path: string): string {
  try {
    return readlinkSync(path)
  } catch (error) {
    if (codeOf(error) === 'ENOENT') return ''
    throw error
  }
}
