/** Looks the client up in an address list, and counts the hits. */
import { networkOf } from './address-rows.ts'
import countNetwork from './handlers/count-network.ts'
import { countHit, row } from './memory.ts'

/**
 * Whether a rule that is active covers the client. Counts its hit, and those of count-only rules.
 * @param depths the head row; `!`: the generation has looked the client up
 */
export function isListed(r: NginxHTTPRequest, kind: string, depths: string): boolean {
  if (depths === '!') {
    // agent/src/sites/rules/compiled/native-addresses.ts describes the value.
    const words = (r.variables[`raft_in_${kind}`] as string).split(' ')
    for (let at = 1; at < words.length; at++) countHit(kind, words[at] as string)
    return words[0]?.endsWith('!') === true
  }
  const found = networkOf(r, { get: row }, kind, depths)
  if (found === null) return false
  countNetwork(kind, found)
  return !found.isCountOnly || isListed(r, kind, found.rest)
}
