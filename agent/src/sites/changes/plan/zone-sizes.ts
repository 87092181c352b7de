/**
 * Tracks the size of nginx's shared memory zone for rules on each gateway, so that the leader can
 * refuse a change that does not fit into the smallest zone (room.ts). A member tells the others
 * when its zone changes, and when it is asked. It sends a notice, a small message that may be lost:
 *
 *     byte 0      NOTICE.ruleZone
 *     byte 1      1 if the sender asks for the receiver's size, else 0
 *     bytes 2-5   capacity in KiB
 *     bytes 6-9   free space in KiB
 */

import type { Clock } from '../../../lib/os/clock.ts'
import type { NodeId } from '../../../raft/types.ts'
import { NOTICE } from '../../../store/api/notices.ts'
import type { RuleRoom } from '../../model/rules/api-types.ts'
import { DEFAULT_CAPACITY } from './room.ts'

/** The size of a zone in bytes. A capacity of 0 means that the member knows of no zone. */
export interface Zone {
  readonly capacity: number
  readonly free: number
}

export interface ZoneSizesOptions {
  readonly id: NodeId
  /** Returns the other voters. */
  readonly peers: () => readonly NodeId[]
  readonly notify: (to: NodeId, notice: Uint8Array) => void
  readonly clock: Pick<Clock, 'now' | 'after'>
}

const NOTICE_BYTES = 10
const KIB = 1024
const ASK_AGAIN_MS = 10_000
/**
 * The time to wait for a response. A member never responds if it is down, or if its release does
 * not know this notice.
 */
const RESPONSE_MS = 300
/** A change of the free space is announced only if it reaches this share of the capacity. */
const ANNOUNCED_SHARE_MIN = 0.005

export class ZoneSizes {
  readonly #options: ZoneSizesOptions
  readonly #zones = new Map<string, Zone>()
  readonly #askedAt = new Map<string, number>()
  /** For each member whose response is awaited, the function that ends the wait. */
  readonly #awaited = new Map<string, () => void>()
  /** Resolves when the latest round of requests has ended. */
  #responses: Promise<unknown> = Promise.resolve()

  constructor(options: ZoneSizesOptions) {
    this.#options = options
  }

  /** Sets the size of this gateway's zone, and tells the other voters if it has changed enough. */
  setOwn({ capacity, free }: Zone): void {
    const { id, peers } = this.#options
    const known = this.#zones.get(id)
    if (
      known?.capacity === capacity &&
      Math.abs(known.free - free) < ANNOUNCED_SHARE_MIN * capacity
    )
      return
    this.#zones.set(id, { capacity, free })
    for (const peer of peers()) this.#sendSize(peer, false)
  }

  /** Stores the size that a member has sent, and responds if it asks. Other notices are ignored. */
  onNotice(from: NodeId, notice: Uint8Array): void {
    if (notice[0] !== NOTICE.ruleZone || notice.length < NOTICE_BYTES) return
    const view = new DataView(notice.buffer, notice.byteOffset)
    this.#zones.set(from, { capacity: view.getUint32(2) * KIB, free: view.getUint32(6) * KIB })
    this.#awaited.get(from)?.()
    if (notice[1] === 1) this.#sendSize(from, false)
  }

  /**
   * An earlier notice may have been lost, so this asks each other voter for its zone size, unless
   * it was asked within `ASK_AGAIN_MS`. Resolves when they have responded, or after `RESPONSE_MS`.
   */
  ask(): Promise<unknown> {
    const { peers, clock } = this.#options
    const isDue = (peer: string): boolean =>
      clock.now() - (this.#askedAt.get(peer) ?? -Infinity) >= ASK_AGAIN_MS
    const asked = peers().filter(isDue)
    if (asked.length > 0) this.#responses = Promise.all(asked.map(peer => this.#ask(peer)))
    return this.#responses
  }

  /**
   * Returns the smallest known zone. If none is known, it returns the default size and no gateway.
   */
  smallest(): Pick<RuleRoom, 'capacity' | 'free' | 'gateway'> {
    const { id, peers } = this.#options
    const zones = [id, ...peers()]
      .map(gateway => ({ gateway, capacity: 0, free: 0, ...this.#zones.get(gateway) }))
      .filter(({ capacity }) => capacity > 0)
      .sort((a, b) => a.capacity - b.capacity || a.free - b.free)
    return zones[0] ?? { gateway: '', capacity: DEFAULT_CAPACITY }
  }

  #ask(peer: NodeId): Promise<void> {
    const { clock } = this.#options
    this.#askedAt.set(peer, clock.now())
    return new Promise(resolve => {
      const end = (): void => {
        cancel()
        this.#awaited.delete(peer)
        resolve()
      }
      const cancel = clock.after(RESPONSE_MS, end)
      this.#awaited.set(peer, end)
      this.#sendSize(peer, true)
    })
  }

  #sendSize(peer: NodeId, wantsResponse: boolean): void {
    const { capacity = 0, free = 0 } = this.#zones.get(this.#options.id) ?? {}
    const notice = Buffer.alloc(NOTICE_BYTES)
    notice.set([NOTICE.ruleZone, Number(wantsResponse)])
    notice.writeUInt32BE(Math.floor(capacity / KIB), 2)
    notice.writeUInt32BE(Math.floor(free / KIB), 6)
    this.#options.notify(peer, notice)
  }
}
