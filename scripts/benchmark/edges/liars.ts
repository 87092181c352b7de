/** Lets a feeder of the benchmark spoil what it passes on. */

import type { Link } from '../../../agent/src/store/edges/links/link-api.ts'
import { Links } from '../../../agent/src/store/edges/links/links.ts'

export const LIES = ['alters', 'drops', 'replays'] as const
export type Lie = (typeof LIES)[number]

/** Every written value begins with it, so that a liar finds the messages with entries. */
export const MARK = 'spread-'

/** By the feeder's name. The others are honest. */
export const lieOf = new Map<string, Lie>()

const names = new WeakMap<Links, string>()

export function makeLiar(name: string, links: Links): void {
  names.set(links, name)
}

function spoil(link: Link, lie: () => Lie | undefined): void {
  const send = link.send.bind(link)
  let earlier: Uint8Array | null = null
  link.send = message => {
    const kind = lie()
    if (kind === 'replays' && earlier !== null) return send(earlier)
    const at = Buffer.from(message.buffer, message.byteOffset, message.length).indexOf(MARK)
    if (at < 0) return send(message)
    earlier = message
    if (kind === 'drops') return true
    return send(kind === 'alters' ? Buffer.from(message).fill('X', at, at + 1) : message)
  }
}

// An edge has no setting for this, and gives its links to its feed as soon as it has made them.
const { onChild } = Links.prototype
Links.prototype.onChild = function (listener): void {
  onChild.call(this, link => {
    spoil(link, () => lieOf.get(names.get(this) ?? ''))
    listener(link)
  })
}
