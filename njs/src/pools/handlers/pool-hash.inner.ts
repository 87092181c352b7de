import type { BackendGroup } from '../../../../agent/src/types/njs-types.ts'

/** njs's module `crypto`. The build imports it under this name. */
declare const njsCrypto: {
  createHash(algorithm: 'sha256'): { update(bytes: Buffer): { digest(encoding: 'hex'): string } }
}

/**
 * Weighted rendezvous hashing: each backend draws a score for the key, and the highest wins. A score does not depend on
 * the other backends, so only the keys of a backend that comes or goes move.
 */
export default function (key: Buffer, group: BackendGroup): string {
  const hash = numberOf(njsCrypto.createHash('sha256').update(key).digest('hex'))
  const ids = group.ids as string[]
  let best = ''
  let highest = 0
  for (let at = 0; at < group.servers.length; at++) {
    const draw = (mixed(hash ^ numberOf(ids[at] as string)) + 0.5) / 4294967296
    const score = (group.weights[at] as number) / -Math.log(draw)
    if (score <= highest) continue
    highest = score
    best = group.servers[at] as string
  }
  return best
}

function numberOf(hex: string): number {
  return Number.parseInt(hex.slice(0, 8), 16)
}

/** The finalizer of MurmurHash3. */
function mixed(number: number): number {
  const once = Math.imul(number ^ (number >>> 16), 0x85ebca6b)
  const twice = Math.imul(once ^ (once >>> 13), 0xc2b2ae35)
  return (twice ^ (twice >>> 16)) >>> 0
}
