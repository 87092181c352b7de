import type { LogPosition, NodeId } from '../../../src/raft/types.ts'
import type { DurableImage } from '../durable-image.ts'
import type { SimulatedDisk } from './disk.ts'

/** Incarnation of a node with its n-th disk, beginning with 0. */
export function incarnationOf(id: NodeId, disk: number): string {
  return `${id}${disk}`
}

/** The disks that a node had before its present one. */
export class FormerDisks {
  /** the last lost disk; it still counts as a copy, since a minority may be lost */
  lost: SimulatedDisk | null = null
  #count = 0
  readonly #retired: DurableImage[] = []

  /** The number of the present disk. */
  get number(): number {
    return this.#count
  }

  replace(): void {
    this.#count++
  }

  /** The node joins again with another incarnation. */
  retire({ image }: SimulatedDisk): void {
    this.#retired.push(image)
  }

  /** Whether the entry is on the present disk or on the lost one. */
  holds(present: SimulatedDisk, position: LogPosition): boolean {
    return [present, this.lost].some(disk => {
      if (disk === null) return false
      return position.index <= disk.image.base.index || disk.image.holds(position)
    })
  }

  /** Whether the entry is on any disk that the node ever had. */
  everHeld(present: SimulatedDisk, position: LogPosition): boolean {
    return this.holds(present, position) || this.#retired.some(image => image.holds(position))
  }
}
