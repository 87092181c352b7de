/** The copy of the program that scripts/install and the archive's installer keep in /usr/share/raft-nginx. */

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
import { removeStep } from '../../agent/src/host/file-steps.ts'
import type { Host } from '../../agent/src/host/host.ts'
import { type Removal, removeHost } from '../../agent/src/host/removal.ts'
import type { Outcome, Step } from '../../agent/src/host/steps.ts'
import type { InstallationPaths } from '../../agent/src/platform/settings/installation-paths.ts'

const CLI = 'agent/dist/cli/raft-nginx.js'
/** File in the installed package with a hash of its contents. */
const STAMP = '.installed'

interface Source {
  /** changes with the program's files, and so tells whether a copy is up to date */
  readonly stamp: string
  /** creates the folder with these files */
  readonly copyTo: (folder: string) => void
}

/** @throws Error if the program belongs to the package manager */
export function checkNotPackaged(host: Host): void {
  if (host.isPackaged)
    throw new Error(
      'raft-nginx is installed as a package here: use apt, or "raft-nginx host refresh"',
    )
}

export function copySteps(places: InstallationPaths, source: Source): Step[] {
  return [packageStep(places.share, source), commandStep(places)]
}

/** Copies the package to a new directory, then renames it into place. */
function packageStep(share: string, { stamp, copyTo }: Source): Step {
  const staged = `${share}.new`
  const old = `${share}.old`
  return {
    what: `copy the package to ${share}`,
    holds: () =>
      existsSync(join(share, STAMP)) && readFileSync(join(share, STAMP), 'utf8') === `${stamp}\n`,
    perform: () => {
      rmSync(staged, { recursive: true, force: true })
      rmSync(old, { recursive: true, force: true })
      try {
        copyTo(staged)
        symlinkSync('build/njs', join(staged, 'njs'))
        symlinkSync('nginx/examples', join(staged, 'examples'))
        writeFileSync(join(staged, STAMP), `${stamp}\n`)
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
export function uninstall(host: Host, { purge, site }: Omit<Removal, 'copy'>): Promise<Outcome> {
  const { command, share } = host.places
  const beside = [`${share}.old`, `${share}.new`].filter(existsSync)
  return removeHost(host, { purge, site, copy: [command, share, ...beside].map(removeStep) })
}

/** Deletes the previous copy, after all other steps have succeeded. */
export function forgetOldCopy({ places, dryRun }: Host): void {
  if (!dryRun) rmSync(`${places.share}.old`, { recursive: true, force: true })
}

/** Links the command `raft-nginx` to the copy. */
function commandStep({ command, share }: InstallationPaths): Step {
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
