/** Who listens on the host's ports. To list them, the kernel walks its whole table of connections, which takes milliseconds. */

import { isDeepStrictEqual } from 'node:util'
import {
  type BoundAddress,
  couldNginxBind,
  type HostListener,
  listenersAt,
  listenersOfHost,
} from '../../../nginx/host-listeners.ts'
import { childrenOf } from '../../../nginx/nginx-processes.ts'

/** An nginx that starts has its ports before it has a pid file. */
export const STRANGER_MS = 5_000

export class ListenerWatch {
  /** The last look has given an earlier result. */
  isAssumed = false
  readonly #read: typeof listenersOfHost
  #last: { readonly processes: string; readonly found: HostListener[] } | null = null
  #strangerAt: number | null = null

  constructor(read = listenersOfHost) {
    this.#read = read
  }

  /**
   * @param master process id; null: nginx does not run
   * @param used the sockets of the newest generation. They count as nginx's own while it stops, is stopped or starts
   * @param mayAssume that nothing has changed, if nginx still has the same processes: nobody can take its ports from them
   */
  async look(
    master: number | null,
    used: readonly BoundAddress[],
    mayAssume: boolean,
  ): Promise<HostListener[]> {
    const processes = master === null ? '' : childrenOf(master).join()
    const last = this.#last
    const isHeld = (socket: BoundAddress) =>
      last?.found.some(each => each.isOfNginx && isSamePort(each, socket))
    const isSettled = processes !== '' && this.#strangerAt === null && used.every(isHeld)
    const known = mayAssume && isSettled && last?.processes === processes ? last.found : null
    const found = known ?? (await this.#read(master))
    this.isAssumed = known !== null
    this.#last = { processes, found }
    const areTaken = await Promise.all(used.map(socket => isTaken(socket, found)))
    const hasStranger = areTaken.includes(true)
    this.#strangerAt = hasStranger ? (this.#strangerAt ?? performance.now()) : null
    const isSure = performance.now() > (this.#strangerAt ?? Number.NaN) + STRANGER_MS
    if (found.some(each => each.isOfNginx) && (isSure || !hasStranger)) return found
    const own = used.filter((_, at) => !(isSure && areTaken[at]))
    return [
      ...found.filter(each => !own.some(socket => isSameSocket(socket, each))),
      ...own.map(each => ({ ...each, isOfNginx: true })),
    ]
  }
}

/** Whether another program keeps nginx from serving on this socket. One on another address of the port may do no harm. */
async function isTaken(socket: BoundAddress, found: readonly HostListener[]): Promise<boolean> {
  const transport = socket.isUdp ? 'udp' : 'tcp'
  const others = listenersAt({ ...socket, transport }, found)
  const atSameAddress = others.filter(each => each.address === socket.address)
  if (atSameAddress.length > 0) return atSameAddress.some(each => !each.isOfNginx)
  return others.some(each => !each.isOfNginx) && !(await couldNginxBind(socket))
}

/**
 * Whether the only difference is that nginx has opened sockets for the sites. They were planned without these, so their servers
 * need not be rendered again.
 */
export function hasOnlyOpened(
  before: readonly HostListener[],
  now: readonly HostListener[],
  used: readonly BoundAddress[],
): boolean {
  const isIn = (all: readonly HostListener[], one: HostListener): boolean =>
    all.some(each => isDeepStrictEqual(each, one))
  const isForSites = (one: HostListener): boolean =>
    one.isOfNginx &&
    !before.some(each => isSamePort(each, one)) &&
    used.some(each => isSameSocket(each, one))
  return (
    before.every(one => isIn(now, one)) && now.every(one => isIn(before, one) || isForSites(one))
  )
}

function isSamePort(one: BoundAddress, other: BoundAddress): boolean {
  return one.port === other.port && one.isUdp === other.isUdp
}

function isSameSocket(one: BoundAddress, other: BoundAddress): boolean {
  return one.address === other.address && isSamePort(one, other)
}
