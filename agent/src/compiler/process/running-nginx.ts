/**
 * Notices when nginx has loaded its configuration, whoever has started or reloaded it, and finds out what its workers run.
 * nginx tells nobody, so this reads /proc. A wrong "verified" would let requests skip rules; a wrong "unknown" only costs
 * time, or a reload.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Workers } from '../../model/rules/compiled.ts'
import type { NginxControl } from '../../nginx/nginx-control.ts'
import {
  bootId,
  lingeringGenerations,
  openFilesOf,
  parentOf,
  timesOf,
  uptimeMs,
  type Worker,
  workersOf,
} from '../../nginx/nginx-processes.ts'
import { sendRequest } from '../../os/http-request.ts'
import { type Configuration, differingFile, type Survey } from './configuration.ts'
import type { Generation, Generations } from './generations.ts'

/** One reading of the configuration by nginx's master. */
interface Load {
  /** of the host, and the master's process id and start time */
  readonly master: string
  /** when its first worker has started, ms since boot */
  readonly startedAt: number
  readonly pids: readonly number[]
  /** older workers that hang, and so still look as if they accepted connections */
  readonly ignored: readonly number[]
  /** the most likely one first; null: no generation, or one that is gone */
  readonly candidates: readonly (string | null)[]
  /** null: the files have changed before they could be read */
  readonly files: { readonly digests: Survey['digests']; readonly surroundings: string } | null
  /** the file that has changed then */
  readonly changed: string | null
}

export interface RunningNginxOptions {
  readonly control: NginxControl
  readonly configuration: Configuration
  readonly generations: Generations
  readonly directory: string
}

/** For 0.1 s after a reload, old and new workers accept connections. */
const OVERLAP_MS = 200
/** Start times of processes and of the host are rounded to 10 ms. */
const ROUNDING_MS = 20
/** How fast nginx reads a generation, roughly, and how much longer a load may take on a busy host. */
const BYTES_PER_MS = 10_000
const SLACK_MS = 2_000
const LOOKS_PER_LOGS = 20
const ASK_MS = 1_000

export class RunningNginx {
  /** `changing`: workers are being replaced. `upgrading`: two masters serve, during a binary upgrade. */
  state: 'stopped' | 'changing' | 'upgrading' | 'running' = 'stopped'
  readonly #options: RunningNginxOptions
  readonly #file: string
  #load: Load | null
  #master: { readonly pid: number; readonly name: string } | null = null
  #workers: readonly Worker[] = []
  /** The master's log files. Each load opens them anew, under other descriptors. Empty: unknown, or there are none. */
  #logs = ''
  #looks = 0
  /** `startedAt` of the last load, also if its master is gone. The next load has read the link after that. */
  #lastStart = Number.NEGATIVE_INFINITY
  /** A load by somebody else that begins before this time may lack a part of its generation. */
  #partialUntil = Number.NEGATIVE_INFINITY

  constructor(options: RunningNginxOptions) {
    this.#options = options
    this.#file = join(options.directory, 'running.json')
    this.#load = readLoad(this.#file)
    if (this.#load?.master?.startsWith(bootId())) this.#lastStart = this.#load.startedAt
  }

  /** The one that the workers most likely run. */
  get generation(): Generation | null {
    return this.candidates[0] ?? null
  }

  /** All that they may run. */
  get candidates(): (Generation | null)[] {
    const { all } = this.#options.generations
    const names = this.state === 'stopped' ? [] : (this.#load?.candidates ?? [])
    return names.map(name => all.find(each => each.name === name) ?? null)
  }

  get isSure(): boolean {
    return this.#load?.candidates.length === 1
  }

  get loadedAt(): number | null {
    return this.#load?.startedAt ?? null
  }

  get masterPid(): number | null {
    return this.state === 'stopped' ? null : (this.#master?.pid ?? null)
  }

  get workers(): Workers {
    const loaded = this.#load?.files?.surroundings
    const { candidates } = this
    const fits = (each: Generation | null) => JSON.stringify(each?.surroundings) === loaded
    if (loaded === undefined) return { verified: [], isMismatch: false }
    return {
      verified: candidates.length > 0 && candidates.every(fits) ? (this.#load?.pids ?? []) : [],
      isMismatch: candidates.some(each => each !== null && !fits(each)),
    }
  }

  /** A file of the operator's that a reload would put into effect; null: none. */
  get editedFile(): string | null {
    const { survey } = this.#options.configuration
    if (this.#load === null || survey === null) return null
    const { files, changed } = this.#load
    return files === null ? changed : differingFile(files.digests, survey.digests)
  }

  /** Generations of old workers that still have clients. */
  get lingering(): number {
    return lingeringGenerations(this.#workers)
  }

  /**
   * Costs a few reads of /proc while nothing happens.
   * @param loaded the compiler itself has just made nginx load this
   */
  async look(loaded?: Generation): Promise<void> {
    const pid = this.#options.control.masterPid()
    this.#workers = pid === null ? [] : workersOf(pid)
    // A master that was told to quit stays for the clients of its workers.
    if (pid === null || (this.#workers.length > 0 && pidsOf(this.#workers).length === 0)) {
      this.state = 'stopped'
      this.#master = null
      return
    }
    if (this.#master?.pid !== pid) {
      this.#master = { pid, name: `${bootId()} ${pid} ${timesOf(pid)?.startedAt}` }
    }
    if (this.#load?.master !== this.#master.name) this.#load = null
    const load = this.#load
    const accepting = pidsOf(this.#workers).filter(each => !load?.ignored.includes(each))
    const fresh = accepting.filter(each => !load?.pids.includes(each))
    if (load !== null && fresh.length === 0) {
      this.state = 'running'
      if (this.#looks++ % LOOKS_PER_LOGS === 0) this.#logs = logsOf(pid)
      await this.#completeFiles(load)
    } else if (load === null && pidsOf(workersOf(parentOf(pid))).length > 0) {
      this.state = 'upgrading'
    } else {
      this.state = await this.#meet(this.#master, { accepting, fresh }, loaded)
    }
  }

  /** Looks until workers are no longer being replaced, for a short while. */
  async lookAtRest(): Promise<void> {
    const deadline = performance.now() + SLACK_MS
    await this.look()
    while (this.state === 'changing' && performance.now() < deadline) {
      await sleep(OVERLAP_MS)
      await this.look()
    }
  }

  /** Until now, the configuration has not included all of a generation. So what nginx has read counts as none. */
  forgetGeneration(): void {
    this.#partialUntil = uptimeMs() + SLACK_MS + 3 * this.#options.configuration.readMs
    if (this.#load !== null) this.#keep({ ...this.#load, candidates: [null] })
  }

  async #meet(
    master: { readonly pid: number; readonly name: string },
    { accepting, fresh }: { readonly accepting: number[]; readonly fresh: number[] },
    loaded: Generation | undefined,
  ): Promise<'changing' | 'running'> {
    const last = this.#load
    const starts = fresh.map(pid => timesOf(pid)?.startedAt ?? Number.POSITIVE_INFINITY)
    const isYoung = Math.max(...starts) > uptimeMs() - OVERLAP_MS
    if (fresh.length === 0 || (isYoung && !loaded)) return 'changing'
    const logs = logsOf(master.pid)
    const survivors = accepting.filter(pid => !fresh.includes(pid))
    // The master replaces a worker that has died without reading anything.
    const isSameLoad = this.#logs === '' ? survivors.length > 0 : logs === this.#logs
    const perhaps = isSameLoad && !loaded ? last : null
    const load =
      perhaps !== null && survivors.length > 0
        ? { ...perhaps, pids: accepting }
        : await this.#examine(
            master.name,
            { pids: fresh, startedAt: Math.min(...starts) },
            loaded,
            perhaps,
          )
    const now = pidsOf(workersOf(master.pid)).filter(pid => !load.ignored.includes(pid))
    if (now.join() !== load.pids.join()) return 'changing'
    this.#logs = logs
    this.#keep(load)
    return 'running'
  }

  /** For a load that was met while nginx refused the configuration on disk. */
  async #completeFiles(load: Load): Promise<void> {
    const { survey, refusal } = this.#options.configuration
    if (load.files !== null || load.changed !== null || survey === null || refusal !== null) return
    this.#keep({ ...load, ...(await this.#filesAt(load.startedAt, null)) })
  }

  #keep(load: Load): void {
    this.#load = load
    this.#lastStart = load.startedAt
    try {
      writeFileSync(this.#file, JSON.stringify(load), { mode: 0o600 })
    } catch {
      // The disk is full. The next compiler finds out what it can.
    }
  }

  /** @param perhaps the workers may be of this load, or of a later one */
  async #examine(
    master: string,
    { pids, startedAt }: Pick<Load, 'pids' | 'startedAt'>,
    loaded: Generation | undefined,
    perhaps: Load | null,
  ): Promise<Load> {
    const ignored = pidsOf(this.#workers).filter(pid => !pids.includes(pid))
    const files = await this.#filesAt(startedAt, perhaps)
    const candidates = loaded ? [loaded.name] : await this.#identify(startedAt, perhaps)
    return { master, startedAt, pids, ignored, candidates, ...files }
  }

  async #filesAt(
    startedAt: number,
    perhaps: Load | null,
  ): Promise<Pick<Load, 'files' | 'changed'>> {
    const { configuration } = this.#options
    await configuration.refresh(true)
    const { survey, refusal } = configuration
    const since = Date.now() - uptimeMs() + startedAt + ROUNDING_MS
    const unsure = perhaps === null ? null : this.editedFile
    const changed = unsure ?? configuration.changedAfter(since)
    if (changed !== null || survey === null || refusal !== null) return { files: null, changed }
    const surroundings = JSON.stringify(survey.surroundings)
    return { files: { digests: survey.digests, surroundings }, changed }
  }

  async #identify(startedAt: number, perhaps: Load | null): Promise<Load['candidates']> {
    if (startedAt < this.#partialUntil) return [null]
    const { generations, configuration } = this.#options
    const { all } = generations
    const id = await askForId(configuration.survey?.fillSocket ?? null)
    const linkedBy = (time: number) => all.filter(({ linkedAt }) => linkedAt <= time)
    const earlier = linkedBy(startedAt + ROUNDING_MS)
    if (id !== null) return [(earlier.findLast(has(id)) ?? all.find(has(id)))?.name ?? null]
    if (configuration.survey?.includesLink === false) return [null]
    // The master has read the link at some time before it started the workers.
    const loadMs = configuration.readMs + (generations.active?.bytes ?? 0) / BYTES_PER_MS
    const floor = this.#lastStart < startedAt ? this.#lastStart : Number.NEGATIVE_INFINITY
    const linkedAtLeast = (ms: number) => linkedBy(Math.max(floor, startedAt - ms))
    const likely = linkedAtLeast(loadMs / 2).at(-1)
    const possible = earlier.slice(linkedAtLeast(SLACK_MS + 3 * loadMs).length)
    const first = earlier.at(-possible.length - 1)
    const names = [likely, first, ...possible].map(each => each?.name ?? null)
    return [...new Set([...(perhaps?.candidates ?? []), ...names])]
  }
}

const has = (id: string) => (generation: Generation) => generation.id === id

/** Of the workers that accept connections. */
function pidsOf(workers: readonly Worker[]): number[] {
  return workers.filter(({ isDraining }) => !isDraining).map(({ pid }) => pid)
}

function logsOf(master: number): string {
  return [...openFilesOf(master).keys()].filter(fd => Number(fd) > 2).join()
}

/** Empty: nginx runs no generation. Null: it has no fill socket, or does not respond. */
async function askForId(socketPath: string | null): Promise<string | null> {
  if (socketPath === null) return null
  const request = { socketPath, path: '/compiled', timeoutMs: ASK_MS, bytesMax: 4_096 }
  const response = await sendRequest(request).catch(() => null)
  return response?.status === 200 ? (`${response.body}`.trim().split(' ')[0] ?? '') : null
}

function readLoad(file: string): Load | null {
  try {
    return JSON.parse(readFileSync(file, 'utf8'))
  } catch {
    return null
  }
}
