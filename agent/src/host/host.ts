/**
 * Sets a host up as a node, keeps it up to date, and takes the node away again. `init`, `join`, `host refresh`,
 * `host remove` and scripts/install are thin layers over this directory.
 *
 *     set-up.ts        user -> files -> gateway -> relay -> reload of nginx -> agent -> ready? -> compiler -> companion
 *       agent-files.ts   agent.json, certificates, directories
 *       gateway.ts       nginx's files: rendered ones, own-server.ts, the include line of site.ts, nginx-limits.ts
 *       services.ts      systemd's files, with the texts of units.ts; waits for the agent, or finds out why it is not ready
 *       compiled-files.ts   the compiler's link and directory
 *     removal.ts       the reverse, if nginx can do without our files
 *
 * Both first check their input and make a list of steps (steps.ts). A step knows whether it is needed and how to undo
 * itself, which gives previews, rollback, and "changed" or "unchanged".
 *
 * nginx belongs to the operator. Its configuration must never be left invalid, and it is reloaded only after a change.
 */

import { existsSync, realpathSync, statSync } from 'node:fs'
import { join } from 'node:path'
import {
  type InstallationPaths,
  installationPaths,
  UNIT,
} from '../platform/settings/installation-paths.ts'
import { POLICY_FILE, Policy } from './policy.ts'
import { type HostSettings, installedSettings } from './settings.ts'
import type { StepOptions } from './steps.ts'
import { Systemd, whyNoSystemd } from './systemd.ts'

export interface HostOptions extends StepOptions {
  /** work below this directory: create no user, and call no systemd */
  readonly root?: string | undefined
  /** path of the nginx program */
  readonly nginx?: string | undefined
  /** ask policy-rc.d before a service is started, stopped or reloaded */
  readonly policyRc?: boolean | undefined
}

export interface Host extends StepOptions {
  /** '' for this host itself */
  readonly root: string
  readonly places: InstallationPaths
  /** path of the nginx program */
  readonly nginx: string
  readonly systemd: Systemd
  readonly policy: Policy
  /** whether the program and its units belong to the package manager */
  readonly isPackaged: boolean
  /** null: the host has never been set up */
  readonly installed: HostSettings | null
}

/** @throws Error if the caller may not change this host */
export function openHost({ root: given = '/', nginx, policyRc, dryRun, say }: HostOptions): Host {
  if (!statSync(given, { throwIfNoEntry: false })?.isDirectory())
    throw new Error(`--root ${given}: there is no such directory`)
  const root = realpathSync(given).replace(/^\/$/, '')
  if (root === '' && process.getuid?.() !== 0 && !dryRun)
    throw new Error('root is required: run this with sudo')
  // The agent's user must be able to enter new directories, however strict the caller's umask is.
  process.umask(0o022)
  const places = installationPaths(root)
  const installed = installedSettings(places)
  const policy = new Policy(policyRc ? root + POLICY_FILE : null)
  return {
    root,
    places,
    nginx: nginx ?? installed?.nginx ?? '/usr/sbin/nginx',
    systemd: new Systemd(whyNoSystemd(root === ''), policy),
    policy,
    isPackaged: places.packagedUnits.some(folder => existsSync(join(folder, UNIT))),
    installed,
    dryRun,
    say,
  }
}
