/** Installation steps for the agent's user and directories, and a check for running agents. */

import {
  chmodSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmdirSync,
  rmSync,
  statSync,
} from 'node:fs'
import { type InstallationPaths, USER } from '../platform/settings/installation-paths.ts'
import { must, run } from './programs.ts'
import { actStep, checkStep, type Step } from './steps.ts'

export function userStep(): Step {
  const args = ['--system', '--no-create-home', '--home-dir', '/var/lib/raft-nginx']
  return {
    what: `create the user ${USER}`,
    holds: hasUser,
    perform: () => must('useradd', [...args, '--shell', '/usr/sbin/nologin', USER]),
    undo: () => {
      must('userdel', [USER])
      return `remove the user ${USER}`
    },
  }
}

export function removeUserStep(): Step {
  const what = `remove the user ${USER}`
  const isGone = (): boolean => !hasUser()
  return actStep(what, () => must('userdel', [USER]), isGone)
}

function hasUser(): boolean {
  return run('id', [USER]).ok
}

/** Gives a file or directory to the agent's user. */
export function ownerStep(path: string, owner: string): Step {
  const stat = (format: string) => run('stat', ['-c', format, path]).text.trim()
  // Links are not followed: the agent's user may have created them.
  const give = (to: string) => must('chown', ['--no-dereference', to, path])
  let before = ''
  return {
    what: `give ${path} to the user ${USER}`,
    holds: () => stat('%U') === USER,
    perform: () => {
      before = stat('%u:%g')
      give(owner)
    },
    undo: () => {
      give(before)
      return `restore the owner of ${path}`
    },
  }
}

interface Folder {
  readonly mode: number
  /** `user:group`; null: the user that runs the installation */
  readonly owner: string | null
  /** undo leaves the directory if it is not empty */
  readonly keeps: boolean
}

export function folderStep(folder: string, { mode, owner, keeps }: Folder): Step {
  let topmost = folder
  return {
    what: `create ${folder}`,
    holds: () => existsSync(folder),
    perform: () => {
      topmost = mkdirSync(folder, { recursive: true }) ?? folder
      try {
        chmodSync(folder, mode)
        if (owner !== null) must('chown', [owner, folder])
      } catch (error) {
        rmdirSync(folder)
        throw error
      }
    },
    undo: () => {
      if (keeps && readdirSync(folder).length > 0) return `keep ${folder}, because it contains data`
      rmSync(topmost, { recursive: true, force: true })
      return `remove ${topmost}`
    },
  }
}

const SERVICE_COMMAND =
  /agent\/dist\/(?:main|relay)\.js |raft-nginx(?:\.js)? (?:agent|relay|compiler|companion)$/

/** Process ids of the installed agent, relay, compiler and companion, without those in containers. */
export function processesOf(places: InstallationPaths): number[] {
  return readdirSync('/proc')
    .map(Number)
    .filter(pid => pid > 0 && pid !== process.pid && runs(pid, places))
}

function runs(pid: number, { config }: InstallationPaths): boolean {
  try {
    const [, program, verb, ...rest] = readFileSync(`/proc/${pid}/cmdline`, 'utf8')
      .split('\0')
      .filter(word => word !== '--')
    const hasConfig = [verb, ...rest].some(word => word?.replace('--config=', '') === config)
    if (!hasConfig || !SERVICE_COMMAND.test(`${program} ${verb}`)) return false
    const theirs = statSync(`/proc/${pid}/root/`)
    const here = statSync('/')
    return theirs.dev === here.dev && theirs.ino === here.ino
  } catch {
    // The process has exited.
    return false
  }
}

/** Fails while one of the services runs, because its files are about to be deleted. */
export function endedStep(places: InstallationPaths): Step {
  const check = (): void => {
    const [pid] = processesOf(places)
    if (pid === undefined) return
    throw new Error(
      `process ${pid} is still running the agent, its relay, its compiler or its companion: stop it first (kill ${pid})`,
    )
  }
  return checkStep('check that no agent runs', check, () => processesOf(places).length === 0)
}
