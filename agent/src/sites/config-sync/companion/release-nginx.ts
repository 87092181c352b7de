/**
 * Lets config sync test a release with nginx without activating it, and install the release's files
 * that belong in /etc/nginx. A release is a directory with the files of one configuration.
 * Reloading is inherited from `NginxControl`.
 */

import { dirname, join } from 'node:path'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { mainArguments } from '../../../nginx/config-files.ts'
import {
  type LinkPaths,
  linesMatching,
  refusalOf,
  testInPlace,
} from '../../../nginx/mirrored-test.ts'
import { NginxControl, type ReloadResult } from '../../../nginx/nginx-control.ts'
import { bootTimeMs, ROUNDING_MS, timesOf } from '../../../nginx/nginx-processes.ts'
import { isWithin } from '../../../platform/settings/installation-paths.ts'
import type { HostDifference, HostNeed } from '../api-types.ts'
import {
  type ComparedHost,
  comparedHost,
  compiledLinkOf,
  differencesOf,
  type NeedsByFile,
  needsInDump,
  RunningNeeds,
} from './host-differences.ts'
import { HostFiles } from './host-files.ts'
import { LoadedFiles } from './loaded-files.ts'
import type { ReleaseHistory } from './own-versions.ts'
import {
  hasOwnStreamBlock,
  type SitePorts,
  streamBlockFits,
  testWithOneStreamBlock,
  untilCompiled,
  untilSitesFit,
} from './site-sockets.ts'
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

interface TestedRelease {
  readonly directory: string
  readonly needs: NeedsByFile
  readonly hasStreamBlock: boolean
}

export class ReleaseNginx extends NginxControl {
  readonly #paths: LinkPaths
  /** Installs the files of a pushed /etc/nginx at their own paths. */
  readonly #hostFiles: HostFiles
  readonly #loaded: LoadedFiles
  readonly #host: ComparedHost
  readonly #sitePorts: SitePorts | undefined
  /** The new release that has passed its test last. */
  #tested: TestedRelease | null = null
  /** Of the installed release; null until they are known. */
  #needs: RunningNeeds | null = null

  constructor(paths: LinkPaths, sitePorts?: SitePorts) {
    super(paths)
    this.#host = comparedHost(this, dirname(paths.mainFile))
    this.#sitePorts = sitePorts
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
  async install(directory: string, history?: ReleaseHistory): Promise<() => Promise<void>> {
    const undo = await this.#hostFiles.install(this.#hostFiles.plan(directory, history))
    const before = this.#needs
    const tested = this.#tested?.directory === directory ? this.#tested : null
    this.#needs = tested && this.#follow(tested.needs, directory)
    if (tested) await untilCompiled(() => streamBlockFits(this.#paths, tested.hasStreamBlock))
    return async () => {
      await undo()
      this.#needs = before
    }
  }

  override async reload(): Promise<ReloadResult> {
    if (this.#sitePorts && this.#needs && this.masterPid() !== null)
      await untilSitesFit(compiledLinkOf(this.#paths), this.#sitePorts, this.#needs.listens)
    return super.reload()
  }

  /** Compares this host with the needs of a push. */
  compare(needs: readonly HostNeed[]): Promise<HostDifference[]> {
    return differencesOf(needs, this.#host)
  }

  /** Says what this host lacks for the pushed and the excluded files. */
  async differences(): Promise<string[]> {
    const known = this.#needs
    // A test binds nginx's ports for a moment, which would delay an nginx that is about to start.
    if ((known === null || known.isOutdated) && this.masterPid() !== null) {
      const { ok, stdout } = await testInPlace(this.#paths, '-T')
      const release = join(dirname(this.#paths.mainFile), this.#paths.linkName)
      if (ok && this.#needs === known)
        this.#needs = this.#follow(needsInDump(stdout, this.#paths), release)
    }
    return (await this.#needs?.unmetOn(this.#host)) ?? []
  }

  #follow(needs: NeedsByFile, release: string): RunningNeeds {
    const isManaged = this.#hostFiles.managedBy(release)
    const { workDirectory } = this.#paths
    return new RunningNeeds(needs, path => isManaged(path) || isWithin(path, workDirectory))
  }

  /** Tests nginx's whole configuration as if this release were active. */
  async check(directory: string, history?: ReleaseHistory): Promise<CheckResult> {
    const plan = this.#hostFiles.plan(directory, history)
    // A conflict is a file that was changed both on this host and in the cluster.
    if (plan.conflicts.length > 0) return { kind: 'refused', message: plan.conflicts.join('\n') }
    // nginx tests a mirror: a temporary copy of its folder, in which the link leads to this release
    // and the files in `replaced` have their new content.
    const replaced = this.#hostFiles.contentsForMirror(plan)
    const output = await testWithOneStreamBlock(this.#paths, { directory, flag: '-T', replaced })
    if (!output.ok) return { kind: 'refused', message: refusalOf(output) }
    if (!output.isIncluded) return { kind: 'unincluded' }
    const needs = needsInDump(output.stdout, this.#paths)
    // `nginx -t` and a reload accept another pid file, but the next start would fail.
    const [present] = parsedOrNull(() => mainArguments(this.#paths.mainFile, 'pid')) ?? []
    const moved = [...plan.edits.keys()]
      .flatMap(path => needs.get(path) ?? [])
      .filter(({ kind, values: [file] }) => kind === 'pid' && file !== present)
    const [fatal] = await this.compare(moved)
    if (fatal) return { kind: 'refused', message: `this host ${fatal.text}` }
    // Without a history, the release is only compared with a new one.
    if (history)
      this.#tested = { directory, needs, hasStreamBlock: hasOwnStreamBlock(output.stdout) }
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
