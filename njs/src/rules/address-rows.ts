/** Looks the client up in the rows of an address list. agent/src/sites/rules/kinds/address-lists.ts describes them. */

export interface Found {
  /** the client's address, in hexadecimal */
  readonly hex: string
  /** of the network's prefix */
  readonly bits: number
  readonly isCountOnly: boolean
  /** the depths that were not looked at */
  readonly rest: string
}

/** The first network that covers the client. @param depths the head row, or its end */
export function networkOf(
  r: NginxHTTPRequest,
  memory: { get(name: string): string | undefined },
  kind: string,
  depths: string,
): Found | null {
  let hex = (r.rawVariables.binary_remote_addr as Buffer).toString('hex')
  let length = hex.length
  if (length !== 8) {
    // The client of a unix socket has no address.
    if (length !== 32) return null
    if (hex.startsWith('00000000000000000000ffff')) hex = hex.slice(24)
    length = hex.length
  }
  const family = kind + (length === 8 ? '4' : '6')
  const firstLetter = length === 8 ? 97 : 65
  for (let at = 0, count = depths.length; at < count; at++) {
    const digits = 2 * (depths.charCodeAt(at) - firstLetter)
    if (digits < 0 || digits >= length) continue
    const cells = memory.get(family + hex.slice(0, digits))
    if (cells === undefined) continue
    const cell = cells.indexOf(`,${hex.slice(digits, digits + 2)}`)
    if (cell < 0) continue
    // 0 to 8, or A to I, which come 17 characters later.
    const code = cells.charCodeAt(cell + 3)
    const bits = 4 * digits + ((code - 48) % 17)
    return { hex, bits, isCountOnly: code >= 65, rest: depths.slice(at + 1) }
  }
  return null
}
