/** Looks the client up in an address list. agent/src/features/rules/kinds/address-lists.ts describes rows and variables. */
import countNetwork from './handlers/count-network.ts'
import { countHit, row } from './memory.ts'

/** In hexadecimal. Empty for the client of a unix socket. */
function addressOf(r: NginxHTTPRequest): string {
  const hex = (r.rawVariables.binary_remote_addr as Buffer).toString('hex')
  if (hex.length === 8) return hex
  if (hex.length !== 32) return ''
  return hex.slice(0, 24) === '00000000000000000000ffff' ? hex.slice(24) : hex
}

/**
 * Whether a rule that is in force covers the client. Counts its hit, and those of count-only rules.
 * @param depths the head row; `!`: the generation has looked the client up
 */
export function isListed(r: NginxHTTPRequest, kind: string, depths: string): boolean {
  if (depths === '!') return isInGeo(r, kind)
  const hex = addressOf(r)
  const length = hex.length
  const family = kind + (length === 8 ? '4' : '6')
  const firstLetter = length === 8 ? 97 : 65
  for (let at = 0, count = depths.length; at < count; at++) {
    const digits = 2 * (depths.charCodeAt(at) - firstLetter)
    if (digits < 0 || digits >= length) continue
    const cells = row(family + hex.slice(0, digits))
    if (cells === undefined) continue
    const cell = cells.indexOf(`,${hex.slice(digits, digits + 2)}`)
    if (cell < 0) continue
    // 0 to 8, or A to I, which come 17 characters later.
    const code = cells.charCodeAt(cell + 3)
    countNetwork(kind, { hex, bits: 4 * digits + ((code - 48) % 17) })
    if (code < 65) return true
  }
  return false
}

function isInGeo(r: NginxHTTPRequest, kind: string): boolean {
  const words = (r.variables[`raft_in_${kind}`] as string).split(' ')
  for (let at = 1; at < words.length; at++) countHit(kind, words[at] as string)
  return words[0]?.endsWith('!') === true
}
