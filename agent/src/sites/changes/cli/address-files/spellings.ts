/**
 * Parses the notations in which imported address lists write addresses, and turns each into CIDR
 * networks. For example, `192.0.2.*` gives `192.0.2.0/24`, and `192.0.2.0-5` gives `192.0.2.0/30`
 * and `192.0.2.4/31`.
 */
import { type Network, parseNetwork } from '../../../model/network.ts'

const IPV4 = String.raw`\d{1,3}(?:\.(?:\d{1,3}|\*)){3}`
const IPV6 = '[0-9a-f]{0,4}:[0-9a-f]{0,4}:[0-9a-f:.]{0,40}'
/**
 * The source of a regular expression for anything that looks like an address. It needs the flag
 * `i`.
 */
export const ADDRESS = `(?:${IPV4}|${IPV6})`
/** The source of a regular expression for the separator between the two ends of a range. */
export const DASH = '(?: ?[-–] ?| to )'

const STARTS_WITH_ADDRESS = new RegExp(
  String.raw`^\[?(?:${IPV4}|(?=[^ ]{0,40}::|(?:\w{1,4}:){7})${IPV6})`,
  'i',
)
const RANGE = new RegExp(String.raw`^(${ADDRESS})${DASH}(${ADDRESS}|\d{1,3})$`, 'i')
const WITH_PORT = /^(?:([\d.]+):\d{1,5}|\[(.+)\](?::\d{1,5})?)$/

/** Whether the text starts with an IP address. A time of day or a MAC address does not match. */
export function startsWithAddress(text: string): boolean {
  return STARTS_WITH_ADDRESS.test(text)
}

export function isNetmask(text: string): boolean {
  return /^255(?:\.\d{1,3}){3}$/.test(text)
}

/**
 * Reads an address, `ADDRESS/LENGTH`, `ADDRESS/NETMASK`, `FIRST-LAST`, `192.0.2.1-9`, `192.0.2.*`
 * or `ADDRESS:PORT`.
 * @param dropsHostBits whether `192.0.2.7/24` means `192.0.2.0/24` rather than being a mistake
 * @throws Error if the text is in none of these notations
 */
export function parseAddressNotation(text: string, dropsHostBits: boolean): Network[] {
  const plain = withoutPadding(text)
  const [, first, last = ''] = RANGE.exec(plain) ?? []
  if (first !== undefined) {
    const end = /^\d+$/.test(last) && first.includes('.') ? first.replace(/\d+$/, last) : last
    return networksBetween(parseNetwork(first), parseNetwork(end))
  }

  // Rewrite the other notations as CIDR. Each `.*` has two characters and stands for eight bits.
  const cidr = plain
    .replace(WITH_PORT, '$1$2')
    .replace(/ ?\/ ?/, '/')
    .replace(/(?<=\/)\d+(?:\.\d+){3}$/, lengthOfMask)
    .replace(/^([\d.]+?)((?:\.\*){1,3})$/, (_, start: string, stars: string) => {
      return `${start}${stars.replaceAll('*', '0')}/${32 - 4 * stars.length}`
    })
  return [parseNetwork(cidr, dropsHostBits)]
}

/**
 * Turns `192.000.002.001` into `192.0.2.1`: DShield and eMule pad every number to three digits.
 * Other leading zeros may mean octal, so they are left for the parser to refuse.
 */
function withoutPadding(text: string): string {
  return text.replace(/\b\d{3}(?:\.\d{3}){3}\b/g, found => found.split('.').map(Number).join('.'))
}

function lengthOfMask(mask: string): string {
  const digits = addressAsBigInt(parseNetwork(mask)).toString(2).padStart(32, '0')
  if (!/^1+0*$/.test(digits)) throw new Error(`${mask} is not a netmask such as 255.255.255.0`)
  return String(digits.lastIndexOf('1') + 1)
}

function addressAsBigInt({ bytes }: Network): bigint {
  return BigInt(`0x${Buffer.from(bytes).toString('hex')}`)
}

/** Returns the fewest networks that cover exactly this range. */
function networksBetween(first: Network, last: Network): Network[] {
  const { bits: width } = first
  if (last.bits !== width) throw new Error('the ends of a range must both be IPv4, or both IPv6')
  const end = addressAsBigInt(last) + 1n
  let start = addressAsBigInt(first)
  if (start >= end) throw new Error('the range ends before it begins')

  const networks: Network[] = []
  while (start < end) {
    // Take the largest network that begins at `start` and fits into the range. `start & -start` is
    // the lowest set bit, so `alignment` is the number of trailing zero bits.
    const alignment = start === 0n ? width : (start & -start).toString(2).length - 1
    const hostBits = Math.min(alignment, (end - start).toString(2).length - 1)
    const bytes = [...Buffer.from(start.toString(16).padStart(width / 4, '0'), 'hex')]
    networks.push({ bytes, bits: width - hostBits })
    start += 1n << BigInt(hostBits)
  }
  return networks
}
