/** The capacity from which the sites' shares are computed. Each change of it costs a reload, so small changes are ignored. */
import type { HostCapacity } from '../../model/gateways/capacity.ts'
import { MIB } from '../../model/sites/sizes.ts'
import {
  freeMbIn,
  openFilesLimitOf,
  temporaryDirectory,
  USUAL_OPEN_FILES,
  workerLimits,
} from '../../nginx/host-capacity.ts'
import type { NginxPaths } from '../../nginx/nginx-control.ts'
import { temporaryBytesOf } from '../../nginx/worker-usage.ts'
import type { Survey } from './configuration.ts'

/** The free space counts as unchanged between these multiples of the known value. */
const STEADY = { from: 0.75, to: 1.5 } as const
/** A disk with less is full, and may not take new files for nginx. */
const TEMPORARY_MB_MIN = 16

export class CapacityKeeper {
  readonly #paths: NginxPaths
  #known: HostCapacity | undefined
  #directory: { readonly digest: string; readonly path: string } | null = null

  constructor(paths: NginxPaths) {
    this.#paths = paths
  }

  /**
   * @param master process id; null: nginx does not run
   * @param stored that of the newest generation
   */
  async look(
    survey: Survey,
    master: number | null,
    stored: HostCapacity | undefined,
  ): Promise<HostCapacity> {
    const known = this.#known ?? stored
    const inheritedFiles = openFilesLimitOf(master) ?? known?.openFiles ?? USUAL_OPEN_FILES
    this.#known = {
      ...workerLimits(survey.nginx.main, inheritedFiles),
      temporaryMb: await this.#temporaryMb(survey, master, known?.temporaryMb),
    }
    return this.#known
  }

  async #temporaryMb(survey: Survey, master: number | null, known?: number): Promise<number> {
    const free = await freeMbIn(this.#directoryOf(survey))
    if (known !== undefined && isSteady(free, known)) return known
    // A site that uses its share must not make the shares smaller.
    const usable = free + Math.floor((master === null ? 0 : await temporaryBytesOf(master)) / MIB)
    if (usable < TEMPORARY_MB_MIN) return known ?? TEMPORARY_MB_MIN
    return known !== undefined && isSteady(usable, known) ? known : usable
  }

  #directoryOf({ digest, nginx }: Survey): string {
    const { binary, prefix } = this.#paths
    if (this.#directory?.digest !== digest)
      this.#directory = { digest, path: temporaryDirectory(nginx.main, binary, prefix) }
    return this.#directory.path
  }
}

function isSteady(measured: number, known: number): boolean {
  return measured >= STEADY.from * known && measured <= STEADY.to * known
}
