/** The capacity from which the sites' shares are computed. Each change of it costs a reload, so small changes are ignored. */

import type { NginxPaths } from '../../../nginx/nginx-control.ts'
import { temporaryBytesOf } from '../../../nginx/worker-usage.ts'
import { type HostCapacity, isDiskShort, type Space } from '../../model/gateways/capacity.ts'
import { MIB } from '../../model/sites/sizes.ts'
import type { Survey } from './configuration.ts'
import { freeMbIn, temporaryDirectory, workerLimits } from './host-capacity.ts'

/** The free space counts as unchanged between these multiples of the known value. */
const STEADY = { from: 0.75, to: 1.25 } as const
/** A disk with less is full, and may not take new files for nginx. */
const TEMPORARY_MB_MIN = 16

/** The disk is filling from when temporary files take as much as they leave, until they take this part of it. */
const EMPTIED = 1 / 4

export class CapacityKeeper {
  /** At the last look. Unlike the capacity, it changes without a reload. */
  isDiskFull = false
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
    this.#known = {
      ...workerLimits(survey.nginx, master, known?.openFiles),
      ...(await this.#space(survey, master, known)),
    }
    return this.#known
  }

  async #space(survey: Survey, master: number | null, known?: Space): Promise<Space> {
    const freeMb = await freeMbIn(this.#directoryOf(survey))
    this.isDiskFull = freeMb < TEMPORARY_MB_MIN
    if (known && !known.isDiskFilling && isSteady(freeMb, known.temporaryMb))
      return { temporaryMb: known.temporaryMb }
    const usedMb = Math.floor((master === null ? 0 : await temporaryBytesOf(master)) / MIB)
    return spaceAfter(known, freeMb, usedMb)
  }

  #directoryOf({ digest, nginx }: Survey): string {
    const { binary, prefix } = this.#paths
    if (this.#directory?.digest !== digest)
      this.#directory = { digest, path: temporaryDirectory(nginx.main, binary, prefix) }
    return this.#directory.path
  }
}

/** @param usedMb by nginx's temporary files */
export function spaceAfter(known: Space | undefined, freeMb: number, usedMb: number): Space {
  const steady = (mb: number): number =>
    known && isSteady(mb, known.temporaryMb) ? known.temporaryMb : Math.max(TEMPORARY_MB_MIN, mb)
  // Until the disk is filling, a site that uses its share must not make the shares smaller.
  const wholeMb = freeMb + usedMb
  if (wholeMb < TEMPORARY_MB_MIN) return { temporaryMb: known?.temporaryMb ?? TEMPORARY_MB_MIN }
  const isFilling = usedMb >= freeMb * (known?.isDiskFilling ? EMPTIED : 1)
  if (isFilling && !isDiskShort({ temporaryMb: wholeMb }))
    return { temporaryMb: steady(freeMb), isDiskFilling: true }
  return { temporaryMb: known?.isDiskFilling ? wholeMb : steady(wholeMb) }
}

function isSteady(measured: number, known: number): boolean {
  return measured >= STEADY.from * known && measured <= STEADY.to * known
}
