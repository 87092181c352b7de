/**
 * Installation steps that copy the package: everything that is needed to run it, without build and
 * test tools.
 */

import {
  existsSync,
  mkdirSync,
  readFileSync,
  realpathSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { dirname, join } from 'node:path'
import type { InstallationPaths } from '../../agent/src/config/installation-paths.ts'
import { removeStep } from '../../agent/src/host/file-steps.ts'
import { fingerprint } from '../../agent/src/host/program.ts'
import type { Step } from '../../agent/src/host/steps.ts'
import { VERSION } from '../../agent/src/os/package-files.ts'
import { copyProgram } from '../packaging/program-files.ts'

const CLI = 'agent/dist/cli/raft-nginx.js'
const FOLDERS = ['agent/dist', 'build/njs', 'build/qjs', 'nginx']
/** File in the installed package with a hash of its contents. */
const STAMP = '.installed'

/** Copies the package to a new directory, then renames it into place. */
export function packageStep(share: string): Step {
  const staged = `${share}.new`
  const old = `${share}.old`
  return {
    what: `copy the package to ${share}`,
    holds: () =>
      existsSync(join(share, STAMP)) && readFileSync(join(share, STAMP), 'utf8') === stamp(),
    perform: () => {
      rmSync(staged, { recursive: true, force: true })
      rmSync(old, { recursive: true, force: true })
      try {
        copyTo(staged)
      } catch (error) {
        rmSync(staged, { recursive: true, force: true })
        throw error
      }
      if (existsSync(share)) renameSync(share, old)
      renameSync(staged, share)
    },
    undo: () => {
      rmSync(share, { recursive: true, force: true })
      if (!existsSync(old)) return `remove ${share}`
      renameSync(old, share)
      return `restore the previous package in ${share}`
    },
  }
}

/** Also removes what an interrupted installation has left. */
export function removePackage(share: string): Step[] {
  const beside = [`${share}.old`, `${share}.new`].filter(existsSync)
  return [share, ...beside].map(removeStep)
}

/** Deletes the previous package, after all other steps have succeeded. */
export function forgetOldPackage(share: string): void {
  rmSync(`${share}.old`, { recursive: true, force: true })
}

function copyTo(folder: string): void {
  copyProgram(folder, VERSION)
  symlinkSync('build/njs', join(folder, 'njs'))
  symlinkSync('nginx/examples', join(folder, 'examples'))
  writeFileSync(join(folder, STAMP), stamp())
}

/** Tells whether a copy is up to date: a hash of all files, and the Node.js ABI for which the drivers are compiled. */
function stamp(): string {
  return `${fingerprint(FOLDERS, ['package.json', 'package-lock.json'])} ${process.versions.modules}\n`
}

/** Links the command `raft-nginx` to the copy. */
export function commandStep({ command, share }: InstallationPaths): Step {
  const target = join(share, CLI)
  return {
    what: `link ${command}`,
    holds: () =>
      [command, target].every(existsSync) && realpathSync(command) === realpathSync(target),
    perform: () => {
      mkdirSync(dirname(command), { recursive: true })
      rmSync(command, { force: true })
      symlinkSync(target, command)
    },
    undo: () => {
      rmSync(command, { force: true })
      return `remove ${command}`
    },
  }
}
