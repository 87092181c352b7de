/**
 * Confines the processes of state machines with bubblewrap. They see the host as the agent does, apart from the files of raft-nginx
 * and the processes of others.
 *
 *     own-places.ts ─► mounts.ts ─► the command line, which bubblewrap.ts begins
 *
 * A sandbox cannot be changed, so its process is ended when a place has changed. A machine runs without one only if the host
 * allows none, has agreed to that by `allow_no_sandbox`, and has had no sandbox since it agreed.
 */

import { existsSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { privateTmp } from '../../../../lib/os/temporary-directory.ts'
import { pollUntil } from '../../../../lib/os/wait.ts'
import { messageOf } from '../../../../lib/pure/error-message.ts'
import type { Agent } from '../../../../server/feature.ts'
import { noSandboxAdvice } from '../../../shared/host-advice.ts'
import { findSupport, type Support } from './bubblewrap.ts'
import { Exposed } from './exposure.ts'
import {
  arrange,
  hiddenBy,
  hideAll,
  identityOf,
  type Mount,
  optionsFor,
  type Places,
  show,
  unseenBy,
} from './mounts.ts'
import { ownPlaces } from './own-places.ts'

/** How often the places are looked up again. */
const SURVEY_MS = 2_000
/** A report must not wait longer for bubblewrap. */
const PROBE_WAIT_MS = 2_000
/** A network share that hangs must not keep machines from starting. */
const SHARE_MS = 5_000
/** How long after the agent's start a sandbox waits for the sites. Machines must run even if the site manager does not. */
const SITES_WAIT = { MS: 10_000, POLL_MS: 20 }

/** This file in `raft_dir` cancels `allow_no_sandbox`. */
const HAS_WORKED_FILE = 'sandbox-has-worked'

/** Begins the reason for a restart that is no error. */
export const NEEDS_NEW_SANDBOX = 'it needs a new sandbox'
const IS_EXPOSED = "its code could now get an admin's rights"
export const DIRECTORY_GONE = 'its directory was deleted or replaced'

/** The sandbox of one process. */
export interface Confinement {
  /** These words go before the command line of the process. */
  readonly command: readonly string[]
  /** See `Deployment.isConfined`. */
  readonly isConfined: boolean
  /** Resolves with null while the sandbox still hides what it must. */
  whyOutdated(): Promise<string | null>
}

/** What is to be hidden according to the cluster's data. */
export interface StoredPlaces {
  backupDirectory(): string | null
  /** The sockets of the sites' FastCGI and uwsgi backends, or null while the sites are not known. */
  cgiSockets(): readonly string[] | null
}

export class Sandbox {
  /** Why machines run without a sandbox, and the remedy. It is known once a machine has started. */
  lack: string | null = null
  /** Why machines do not start, and the remedies. It is known once a machine has tried. */
  refusal: string | null = null
  readonly #config: Agent['config']
  readonly #clock: Agent['clock']
  readonly #places: Places
  readonly #stored: StoredPlaces
  readonly #sitesDueAt: number
  #sockets: readonly string[] = []
  /** Earlier directories still have backups. The value is a look-up that has not finished. */
  readonly #backups = new Map<string, Promise<Mount[]> | null>()
  #support: Promise<Support> | null = null
  /** The result of the last attempt to make a sandbox. */
  #lastSupport: Support | null = null
  readonly #exposure: () => string | null
  #survey: { readonly until: number; readonly mounts: Promise<Mount[]> } | null = null

  constructor(
    agent: Pick<Agent, 'config' | 'clock'> & { readonly exposure: () => string | null },
    stored: StoredPlaces,
    places: Places = ownPlaces(agent.config),
  ) {
    this.#config = agent.config
    this.#clock = agent.clock
    this.#exposure = agent.exposure
    this.#places = places
    this.#stored = stored
    this.#sitesDueAt = agent.clock.now() + SITES_WAIT.MS
  }

  /** How a machine could get an admin's rights on this host, and the remedy. A missing sandbox is known after `probe` or `prepare`. */
  get exposure(): string | null {
    const support = this.#lastSupport
    const lack =
      support && 'lack' in support && `state machines have no sandbox, because ${support.lack}`
    return this.#exposure() ?? (lack || null)
  }

  /** Finds out whether the host allows a sandbox, unless a machine has tried. Until then, installing bubblewrap needs no restart. */
  async probe(): Promise<void> {
    if (this.#support !== null || this.#exposure() !== null) return
    const late = sleep(PROBE_WAIT_MS, null, { ref: false })
    const found = findSupport().catch(error => ({ lack: messageOf(error) }))
    const support = await Promise.race([found, late])
    // If a machine has tried meanwhile, its result counts.
    if (this.#support === null) this.#lastSupport = support
  }

  /**
   * @param home the directory that this process may write
   * @param runsMachineCode false for a process that gets no code of a machine
   * @param isConfined see `Deployment`
   * @returns null if the host allows no sandbox
   * @throws Exposed | Error if the process must not start
   */
  async prepare(
    home: string,
    runsMachineCode = true,
    isConfined = false,
  ): Promise<Confinement | null> {
    this.#support ??= this.#findSupport().catch(error => {
      this.#support = null
      throw error
    })
    const support = await this.#support
    this.#lastSupport = support
    this.#requireNoExposure(isConfined)
    if ('lack' in support) {
      if (runsMachineCode) this.#requireConsent(support.lack)
      return null
    }
    const timeoutMs = this.#sitesDueAt - this.#clock.now()
    await pollUntil(() => this.#stored.cgiSockets(), { timeoutMs, pollMs: SITES_WAIT.POLL_MS })
    this.#survey = null
    const hidden = await this.#hidden()
    const shown = await show(home, 'own', hidden)
    if (shown.length === 0) throw new Error(DIRECTORY_GONE)
    for (const path of this.#places.readOnly) shown.push(...(await show(path, 'read-only', hidden)))
    const known = new Map(arrange(hidden).map(({ path, identity }) => [path, identity]))
    const isHidden = hiddenBy(hidden)
    const findUnseen = unseenBy(hidden)
    const isExposed = ({ path, identity }: Mount): boolean =>
      identity !== undefined && (known.has(path) ? known.get(path) !== identity : !isHidden(path))
    const whyOutdated = async (): Promise<string | null> => {
      for (const { kind, path, identity } of shown)
        if (identity !== undefined && identity !== (await identityOf(path)))
          return kind === 'own' ? DIRECTORY_GONE : `${NEEDS_NEW_SANDBOX} for ${path}`
      const now = arrange(await this.#hidden())
      const changed = now.find(isExposed) ?? (await findUnseen(now))
      return changed ? `${NEEDS_NEW_SANDBOX} for ${changed.path}` : null
    }
    // The steps above may have taken seconds.
    this.#requireNoExposure(isConfined)
    return {
      isConfined,
      command: [...support.command, ...optionsFor(arrange([...hidden, ...shown])), '--'],
      whyOutdated: async () => (isConfined && this.exposure ? IS_EXPOSED : whyOutdated()),
    }
  }

  async #findSupport(): Promise<Support> {
    const support = await findSupport()
    const { allowNoSandbox, inMemory, raftDir } = this.#config
    if ('command' in support && allowNoSandbox && !inMemory)
      await writeFile(join(raftDir, HAS_WORKED_FILE), '')
    return support
  }

  #requireNoExposure(isConfined: boolean): void {
    const { exposure } = this
    if (isConfined && exposure !== null) throw new Exposed(exposure)
  }

  #requireConsent(lack: string): void {
    const file = join(this.#config.raftDir, HAS_WORKED_FILE)
    const missing = [
      ...(existsSync(file) ? [`delete ${file}`] : []),
      ...(this.#config.allowNoSandbox ? [] : [noSandboxAdvice()]),
    ]
    this.refusal =
      missing.length === 0
        ? null
        : `state machines need a sandbox, but ${lack}. Or, to run them without one and so let them read the cluster's keys, ${missing.join(', and ')}`
    if (this.refusal !== null) throw new Error(this.refusal)
    this.lack = lack
  }

  #hidden(): Promise<Mount[]> {
    const directory = this.#stored.backupDirectory()
    if (directory !== null && !this.#backups.has(directory)) {
      this.#backups.set(directory, null)
      this.#survey = null
    }
    if (this.#survey === null || this.#clock.now() > this.#survey.until) {
      privateTmp()
      const backups = [...this.#backups.keys()].map(path => this.#hideBackups(path))
      this.#sockets = this.#stored.cgiSockets() ?? this.#sockets
      const places = { ...this.#places, sockets: [...this.#places.sockets, ...this.#sockets] }
      const mounts = Promise.all([hideAll(places), ...backups]).then(all => all.flat())
      this.#survey = { until: this.#clock.now() + SURVEY_MS, mounts }
    }
    return this.#survey.mounts
  }

  /** Only one look-up of a path runs at a time, because each that hangs takes a thread of the pool that writes the Raft log. */
  #hideBackups(path: string): Promise<Mount[]> {
    const pending = this.#backups.get(path) ?? null
    if (pending !== null) return pending
    const lookUp = hideAll({
      ...this.#places,
      hidden: [path],
      files: [],
      sockets: [],
      runtime: null,
    })
      .catch(() => [])
      .finally(() => this.#backups.set(path, null))
    const limited = Promise.race([lookUp, sleep(SHARE_MS, [], { ref: false })])
    this.#backups.set(path, limited)
    return limited
  }
}
