/**
 * Config sync: keys below a prefix (default `nginx/`) become configuration files of the nginx on this host. It runs in
 * its own process, `raft-nginx companion`, with root's rights, because it reloads nginx and writes private keys.
 *
 *   sync-loop.ts       reads changed keys from the agent over HTTP, reports the state
 *     config-sync.ts     decides which release is active
 *       release-files.ts   turns keys into files, or lists what is wrong with them
 *       upstream-addresses.ts   replaces host names by addresses, so that nginx starts without DNS
 *       release-store.ts   writes releases to disk, switches the link
 *       host-files.ts      installs the files of a pushed /etc/nginx at their own paths
 *       release-nginx.ts   tests a release with nginx -T, reloads nginx
 *       host-needs.ts      lists what the files expect of a host; host-differences.ts compares that with this one
 *       taken-names.ts     finds servers that would take a name of this host's own servers
 *
 * How a change gets into nginx: an operator writes the key `nginx/http.d/shop.conf`. All keys as of that log index are
 * laid out as files and written to a new directory, a release. nginx tests its whole configuration with this release.
 * If it passes, the link that nginx.conf includes is switched to the release, and nginx is reloaded. When the new
 * workers run, the release is confirmed and the agent learns that this node runs that index.
 *
 * What must never happen: the link leads to a release that nginx refuses, because nginx then would not start after a
 * power failure. So every release is tested before the link is switched, the old one comes back if the reload fails,
 * and a crash at any point (`CRASH_POINTS`) leaves one of two tested releases.
 */

import { firstLines } from '../../../lib/pure/format.ts'
import type { ReloadResult } from '../../../nginx/nginx-control.ts'
import {
  type ConfigSyncReport,
  MESSAGE_CHARS_MAX,
} from '../../../types/gateways/config-sync-status.ts'
import type { ReleaseHistory } from './own-versions.ts'
import { type ConfigKey, digestOf, layOutRelease } from './release-files.ts'
import type { CheckResult } from './release-nginx.ts'
import type { ConfirmedRelease, Release, ReleaseStore } from './release-store.ts'
import type { UpstreamAddresses } from './upstream-addresses.ts'

/** All keys below the prefix, as of one log index. */
export interface ConfigKeys {
  readonly index: number
  /** The keys with their values. */
  readonly rows: readonly ConfigKey[]
  /**
   * Digest of the rows that come from the certificate store. It is needed because `index` does not
   * change when a certificate does.
   */
  readonly certificates?: string
}

/** The nginx on this host. */
export interface NginxProcess {
  check(directory: string, history?: ReleaseHistory): Promise<CheckResult>
  /**
   * Installs the release's files that belong in /etc/nginx.
   * @returns a function that undoes the installation
   */
  install?(directory: string, history?: ReleaseHistory): Promise<() => Promise<void>>
  /** Whether a release has ever installed such files. */
  hasHostFiles?(): boolean
  /** Whether `install` would change a file. A rollback can do that without a change of the keys. */
  needsInstall?(directory: string, history: ReleaseHistory): boolean
  /** Says what this host lacks for the installed release. */
  differences?(): Promise<readonly string[]>
  reload(): Promise<ReloadResult>
  signalReload(): void
  /**
   * Runs the task under a lock, so that nginx is not reloaded meanwhile by the compiler, the separate process that
   * turns the cluster's sites into nginx configuration.
   */
  exclusively?(task: () => Promise<void>): Promise<void>
  /** Returns null if nginx is not running. */
  masterPid(): number | null
}

/**
 * The steps of applying a release. A crash after any of them must do no harm, so tests kill the process at each one.
 * `returned` is the step that restores the previous release after a failed reload.
 */
export const CRASH_POINTS = [
  'written',
  'checked',
  'linked',
  'reloaded',
  'confirmed',
  'returned',
] as const

export type CrashPoint = (typeof CRASH_POINTS)[number]

export interface ConfigSyncOptions {
  /** Returns the prefix of the keys. It is not called before there are keys. */
  readonly prefix: () => string
  /** Returns the revisions that the cluster keeps, newest first. */
  readonly revisions?: () => Promise<ReleaseHistory['revisions']>
  readonly store: ReleaseStore
  readonly addresses: UpstreamAddresses
  readonly nginx: NginxProcess
  /** Relative name by which nginx.conf includes the current release. */
  readonly linkName: string
  /** Returns the Unix time in ms. */
  readonly now: () => number
  readonly onCrashPoint: (point: CrashPoint) => void
  /** Called whenever `report()` has changed. */
  readonly onChange: () => void
}

interface Activation {
  readonly index: number
  /** The release that becomes active again if nginx cannot be reloaded with the new one. */
  readonly previous: Release | null
  readonly warning: string | null
  readonly history?: ReleaseHistory
}

export class ConfigSync {
  readonly #options: ConfigSyncOptions
  /** The release that nginx runs, or will run when it is started. */
  #confirmed: ConfirmedRelease | null = null
  #report: ConfigSyncReport
  /** Whether the current keys contain host names, whose addresses may change. */
  #hasNames = false
  /** nginx's warning about the running release. */
  #checkWarning: string | null = null
  /** What this host lacks for the running release. It is added to the warning of `#report`. */
  #differences: readonly string[] = []
  #comparisons = 0

  constructor(options: ConfigSyncOptions) {
    this.#options = options
    const nothing = { index: null, tried: null, error: null, warning: null }
    this.#report = { state: 'starting', ...nothing, since: options.now() }
  }

  /**
   * Returns the report for the agent. Its `index` is the log index of the keys that nginx runs, and
   * `tried` that of the newest keys tested. The state is `rejected` if those keys are invalid, and
   * `blocked` if something else keeps them from being applied.
   */
  report(): ConfigSyncReport {
    if (this.#differences.length === 0) return this.#report
    const { warning } = this.#report
    const lines = [firstErrors(this.#differences), ...(warning === null ? [] : [warning])]
    return { ...this.#report, warning: lines.join('\n').slice(0, MESSAGE_CHARS_MAX) }
  }

  /** Compares this host with the running files again. Never rejects. */
  async refreshDifferences(): Promise<void> {
    if (this.#confirmed === null) return
    const comparison = ++this.#comparisons
    const found = (await this.#options.nginx.differences?.().catch(() => null)) ?? this.#differences
    if (comparison !== this.#comparisons || found.join() === this.#differences.join()) return
    this.#differences = found
    this.#options.onChange()
  }

  /** Whether the same keys should be tried again, because DNS or the host may have changed. */
  get shouldRetry(): boolean {
    const { state } = this.#report
    return this.#hasNames || state === 'rejected' || state === 'blocked'
  }

  /**
   * Finds the current release. Completes a switch that a crash has interrupted. Creates an empty release on the first
   * start, so that nginx.conf can include it.
   */
  async open(): Promise<void> {
    const { store } = this.#options
    store.open()
    const confirmed = store.confirmed()
    const current = store.active() ?? (confirmed === null ? null : store.find(confirmed.release))
    if (current === null) {
      store.activate(store.write(new Map(), { index: 0, digest: digestOf(new Map()) }))
      return
    }

    if (store.active() === null) store.activate(current)
    const index = Number.parseInt(current.name, 10)
    // The empty release of the first start was never confirmed. The first keys will replace it.
    if (confirmed === null && index === 0) return

    if (confirmed?.release === current.name) {
      this.#confirmed = confirmed
      this.#reportRunning(null)
      return
    }
    // The companion crashed after it had switched the link, so the release has passed its test. It
    // is unknown whether nginx was reloaded before the crash, so nginx is reloaded now.
    const previous = confirmed && store.find(confirmed.release)
    await this.#activate(current, { index, previous, warning: null })
  }

  /** Reports that newer keys exist but are not applied yet. */
  reportPending(index: number, why: string): void {
    const error = `index ${index} is not applied yet: ${why}`
    this.#setReport('pending', this.#report.tried, error)
  }

  /** Reports that something other than the keys prevents the sync. */
  reportBlocked(error: string): void {
    this.#setReport('blocked', this.#report.tried, error)
  }

  /** Updates the report if nginx was started or stopped. */
  refreshNginxState(): void {
    const { state } = this.#report
    if (this.#confirmed !== null && (state === 'ok' || state === 'stopped')) {
      this.#reportRunning(this.#report.warning)
    }
  }

  /**
   * Makes nginx run these keys: lays them out, writes and tests a release, and switches to it. A
   * failure is reported, and nginx keeps its configuration.
   */
  async apply({ index, rows }: ConfigKeys): Promise<void> {
    const { prefix, store, addresses, nginx, onCrashPoint } = this.#options
    const confirmed = this.#confirmed
    if (confirmed !== null && index < confirmed.index) {
      const error = `the store is at index ${index}, but nginx runs index ${confirmed.index}: the store was replaced or restored from a backup. To apply the older state, start the companion once with --accept-older`
      this.#setReport('blocked', index, error)
      return
    }

    const layout = layOutRelease(rows, prefix())
    if (layout.kind === 'faults') {
      this.#setReport('rejected', index, firstErrors(layout.faults))
      return
    }

    // `lost` lists the host names in `upstream` blocks that have no address now.
    const { files, lost, hasNames } = await addresses.resolve(layout.files)
    this.#hasNames = hasNames
    const digest = hasNames ? digestOf(files) : layout.digest
    const unresolved = lost.length === 0 ? null : `no address found for ${lost.join(', ')}`

    const current = store.active()
    const history = await this.#historyAt(index)
    const isRunning =
      current !== null && confirmed?.release === current.name && current.digest === digest
    if (isRunning && !nginx.needsInstall?.(current.directory, history)) {
      // The same files at a newer index need no reload.
      this.#confirm({ release: current.name, index })
      this.#reportRunning(unresolved ?? this.#checkWarning)
      return
    }

    const release = store.write(files, { index, digest })
    onCrashPoint('written')
    const check = await nginx.check(release.directory, history)
    if (check.kind !== 'passed') return this.#onCheckFailed(index, { check, release, current })

    const taken = await this.#newlyTakenNames(check, release, current)
    if (taken.length > 0) {
      this.#setReport('rejected', index, firstErrors(taken))
      return
    }

    onCrashPoint('checked')
    this.#checkWarning = check.warning
    const warning = unresolved ?? check.warning
    await this.#activate(release, { index, previous: current, warning, history })
  }

  /** Only the files of a pushed /etc/nginx depend on how the keys came about. */
  async #historyAt(index: number): Promise<ReleaseHistory> {
    const { nginx, revisions } = this.#options
    return { index, revisions: revisions && nginx.hasHostFiles?.() ? await revisions() : [] }
  }

  /**
   * Returns the conflicts that the release adds: server names that one of this host's own `server`
   * blocks already uses. A conflict that the current release already has must not block other
   * changes.
   */
  async #newlyTakenNames(
    check: CheckResult,
    release: Release,
    current: Release | null,
  ): Promise<string[]> {
    const messagesOf = (result: CheckResult, checked: Release) =>
      ((result.kind === 'passed' && result.takenNames) || []).map(line =>
        this.#withKeyNames(line, checked),
      )
    const taken = messagesOf(check, release)
    if (taken.length === 0 || current === null) return taken
    const before = messagesOf(await this.#options.nginx.check(current.directory), current)
    return taken.filter(line => !before.includes(line))
  }

  /** Allows the next keys to have a lower index than the running ones, after the store was restored. */
  acceptOlderIndex(): void {
    if (this.#confirmed === null) return
    this.#confirmed = { ...this.#confirmed, index: 0 }
  }

  /**
   * Reports a failed test. The current release is tested again: if it fails too, the fault is in
   * the rest of nginx's configuration and not in the new keys.
   */
  async #onCheckFailed(
    index: number,
    { check, release, current }: { check: CheckResult; release: Release; current: Release | null },
  ): Promise<void> {
    const { nginx, linkName } = this.#options
    // `unincluded` means that nginx.conf does not include the release at all.
    if (check.kind === 'unincluded') {
      const error = `nginx's configuration does not include ${linkName}/http.conf. Add "include ${linkName}/http.conf;" to the http block, with exactly this relative path`
      this.#setReport('blocked', index, error)
      return
    }
    const error = check.kind === 'refused' ? this.#withKeyNames(check.message, release) : ''
    const blocked = `nginx refuses its configuration even without this change: ${error}`
    const currentCheck = current && (await nginx.check(current.directory))
    if (currentCheck?.kind === 'refused') this.#setReport('blocked', index, blocked)
    else this.#setReport('rejected', index, error)
  }

  /**
   * Switches to the release while holding the lock on nginx's reloads. Otherwise the compiler could
   * reload nginx with a release that may still be rolled back.
   */
  #activate(release: Release, activation: Activation): Promise<void> {
    const task = () => this.#switchTo(release, activation)
    return this.#options.nginx.exclusively?.(task) ?? task()
  }

  /** Links the release and reloads nginx. If nginx refuses it, the previous release comes back. */
  async #switchTo(release: Release, activation: Activation): Promise<void> {
    const { index, previous, warning, history } = activation
    const { store, nginx, onCrashPoint } = this.#options
    const undoInstall = await nginx.install?.(release.directory, history)
    store.activate(release)
    onCrashPoint('linked')
    const reload = await nginx.reload()
    onCrashPoint('reloaded')

    if (reload.kind === 'refused') {
      if (previous !== null && previous.name !== release.name) store.activate(previous)
      await undoInstall?.()
      onCrashPoint('returned')
      // If the reload has only timed out, nginx may still load the new release later. Another
      // reload makes sure that nginx runs the previous release.
      nginx.signalReload()
      this.#setReport('rejected', index, this.#withKeyNames(reload.message, release))
      return
    }
    this.#confirm({ release: release.name, index })
    onCrashPoint('confirmed')
    await this.refreshDifferences()
    this.#reportRunning(warning === null ? null : this.#withKeyNames(warning, release))
  }

  #confirm(confirmed: ConfirmedRelease): void {
    const { release, index } = this.#confirmed ?? {}
    if (release !== confirmed.release || index !== confirmed.index) {
      this.#options.store.confirm(confirmed)
    }
    this.#confirmed = confirmed
  }

  #reportRunning(warning: string | null): void {
    const { index = null } = this.#confirmed ?? {}
    const state = this.#options.nginx.masterPid() === null ? 'stopped' : 'ok'
    const error =
      state === 'ok' ? null : 'nginx is not running; it will use this index when it starts'
    this.#setReport(state, index, error, warning)
  }

  /**
   * Updates the report, and calls `onChange` if the report has changed. If `warning` is omitted,
   * the previous warning is kept.
   */
  #setReport(
    state: ConfigSyncReport['state'],
    tried: number | null,
    error: string | null,
    warning: string | null = this.#report.warning,
  ): void {
    const { now, onChange } = this.#options
    const shorten = (text: string | null) => text?.slice(0, MESSAGE_CHARS_MAX) ?? null
    const index = this.#confirmed?.index ?? null
    const next = { state, index, tried, error: shorten(error), warning: shorten(warning) }
    const { since, ...before } = this.#report
    if (JSON.stringify(before) === JSON.stringify(next)) return
    const isSameState = before.state === state && before.tried === tried
    this.#report = { ...next, since: isSameState ? since : now() }
    onChange()
  }

  /** Replaces file names in nginx's messages by the names of the keys. */
  #withKeyNames(message: string, { directory }: Release): string {
    const { prefix } = this.#options
    return message.trim().replaceAll(`${directory}/`, prefix())
  }
}

function firstErrors(errors: readonly string[]): string {
  return firstLines(errors).join('\n')
}
