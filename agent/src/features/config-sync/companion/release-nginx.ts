/**
 * Lets config sync test a release with nginx without activating it, and install the release's files
 * that belong in /etc/nginx. A release is a directory with the files of one configuration.
 * Reloading is inherited from `NginxControl`.
 */

import { dirname } from 'node:path'
import {
  type LinkPaths,
  linesMatching,
  refusalOf,
  testMirrored,
} from '../../../nginx/mirrored-test.ts'
import { NginxControl } from '../../../nginx/nginx-control.ts'
import { HostFiles } from './host-files.ts'
import { findTakenNames } from './taken-names.ts'

export type CheckResult =
  | {
      readonly kind: 'passed'
      readonly warning: string | null
      /**
       * A message for each server name that both the release and one of this host's own `server`
       * blocks use.
       */
      readonly takenNames?: readonly string[]
    }
  | { readonly kind: 'refused'; readonly message: string }
  /** nginx's configuration does not include the release. */
  | { readonly kind: 'unincluded' }

export class ReleaseNginx extends NginxControl {
  readonly #paths: LinkPaths
  /** Installs the files of a pushed /etc/nginx at their own paths. */
  readonly #hostFiles: HostFiles

  constructor(paths: LinkPaths) {
    super(paths)
    this.#paths = paths
    this.#hostFiles = new HostFiles(dirname(paths.mainFile), paths.workDirectory)
  }

  /**
   * Installs the release's files that belong in /etc/nginx.
   * @returns a function that undoes the installation
   */
  install(directory: string): Promise<() => Promise<void>> {
    return this.#hostFiles.install(this.#hostFiles.plan(directory))
  }

  /** Tests nginx's whole configuration as if this release were active. */
  async check(directory: string): Promise<CheckResult> {
    const plan = this.#hostFiles.plan(directory)
    // A conflict is a file that was changed both on this host and in the cluster.
    if (plan.conflicts.length > 0) return { kind: 'refused', message: plan.conflicts.join('\n') }
    // nginx tests a mirror: a temporary copy of its folder, in which the link leads to this release
    // and the files in `replaced` have their new content.
    const replaced = this.#hostFiles.contentsForMirror(plan)
    const output = await testMirrored(this.#paths, { directory, flag: '-T', replaced })
    if (!output.ok) return { kind: 'refused', message: refusalOf(output) }
    if (!output.isIncluded) return { kind: 'unincluded' }
    const taken = findTakenNames(output.stdout, directory)
    const warning = linesMatching(output.stderr, /\[warn\]/)
    return { kind: 'passed', warning, ...(taken.length > 0 && { takenNames: taken }) }
  }
}
