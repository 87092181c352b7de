/**
 * Lets config sync test a release with nginx without activating it, and install the release's files
 * that belong in /etc/nginx. A release is a directory with the files of one configuration.
 * Reloading is inherited from `NginxControl`.
 */

import {
  type LinkPaths,
  linesMatching,
  refusalOf,
  testMirrored,
} from '../../../../shared/nginx/mirrored-test.ts'
import { NginxControl } from '../../../../shared/nginx/nginx-control.ts'
import { bootTimeMs, ROUNDING_MS, timesOf } from '../../../../shared/nginx/nginx-processes.ts'
import { HostFiles } from './host-files.ts'
import { LoadedFiles } from './loaded-files.ts'
import type { ReleaseHistory } from './own-versions.ts'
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
  readonly #loaded: LoadedFiles

  constructor(paths: LinkPaths) {
    super(paths)
    this.#paths = paths
    this.#loaded = new LoadedFiles(paths.mainFile, () => this.#loadedAt())
    this.#hostFiles = new HostFiles(paths, this.#loaded)
  }

  /** Follows which versions of its files nginx runs, until the signal aborts. */
  watchFiles(signal: AbortSignal): void {
    this.#loaded.watch(signal)
  }

  hasHostFiles(): boolean {
    return this.#hostFiles.isInUse
  }

  needsInstall(directory: string, history: ReleaseHistory): boolean {
    return this.hasHostFiles() && this.#hostFiles.plan(directory, history).edits.size > 0
  }

  /**
   * Installs the release's files that belong in /etc/nginx.
   * @returns a function that undoes the installation
   */
  install(directory: string, history?: ReleaseHistory): Promise<() => Promise<void>> {
    return this.#hostFiles.install(this.#hostFiles.plan(directory, history))
  }

  /** Tests nginx's whole configuration as if this release were active. */
  async check(directory: string, history?: ReleaseHistory): Promise<CheckResult> {
    const plan = this.#hostFiles.plan(directory, history)
    // A conflict is a file that was changed both on this host and in the cluster.
    if (plan.conflicts.length > 0) return { kind: 'refused', message: plan.conflicts.join('\n') }
    // nginx tests a mirror: a temporary copy of its folder, in which the link leads to this release
    // and the files in `replaced` have their new content.
    const replaced = this.#hostFiles.contentsForMirror(plan)
    const output = await testMirrored(this.#paths, { directory, flag: '-T', replaced })
    if (!output.ok) return { kind: 'refused', message: refusalOf(output) }
    if (!output.isIncluded) return { kind: 'unincluded' }
    const taken = findTakenNames(output.stdout, directory)
    const warnings = [
      plan.keptOwn.length > 0 &&
        `this host keeps its own version of ${plan.keptOwn.join(', ')}, which it had before the push`,
      linesMatching(output.stderr, /\[warn\]/),
    ]
    const warning = warnings.filter(Boolean).join('\n') || null
    return { kind: 'passed', warning, ...(taken.length > 0 && { takenNames: taken }) }
  }

  /** Returns the Unix time in ms of nginx's last start or reload; null if it is stopped. */
  #loadedAt(): number | null {
    const starts = this.workers().flatMap(({ pid, isDraining }) =>
      isDraining ? [] : (timesOf(pid)?.startedAt ?? []),
    )
    // Directly after a reload, the old workers still accept connections.
    return starts.length === 0 ? null : bootTimeMs() + Math.max(...starts) + ROUNDING_MS
  }
}
