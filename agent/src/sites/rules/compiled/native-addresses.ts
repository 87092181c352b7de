/**
 * Renders the deny list or the allow list as a `geo` block of nginx's static configuration. Its
 * variable tells njs/src/rules/addresses.ts whether an enforced rule covers the client (`!`), and
 * which rules count the request as a hit. A count-only rule (`dryRun`) counts hits but does not
 * act; all other rules are "enforced":
 *
 *     geo $raft_in_deny {
 *       203.0.113.0/24   "DENY! 203.0.113.0/24";                an enforced rule
 *       203.0.113.7      "DENY! 203.0.113.7 203.0.113.0/24";    a count-only rule inside it
 *       198.51.100.0/24  "DENY 198.51.100.0/24";                a count-only rule alone
 *     }
 */

import { block, rows } from '../../compiler/output/directives.ts'
import { variable } from '../../compiler/output/values.ts'
import { formatNetwork, type Network, parseNetwork, widen } from '../../model/network.ts'
import type { CommonFields } from '../../model/rules/api-types.ts'
import { type NativePart, streamListFileOf } from '../../model/rules/compiled.ts'

/** `geo` uses this address for a client that connects over a unix socket. */
const NO_ADDRESS = '255.255.255.255'

/** @param kind `deny` or `allow` */
export function nativeAddresses(
  kind: string,
  rules: ReadonlyMap<string, CommonFields>,
): NativePart {
  // `isOnlyAddresses` tells the compiler that the result has nothing but validated addresses, which
  // nginx always accepts.
  if (rules.size === 0) return { isOnlyAddresses: true }
  const label = kind.toUpperCase()
  const hasCountOnly = [...rules.values()].some(({ dryRun }) => dryRun)
  const lengths = hasCountOnly ? prefixLengthsOf(rules) : []
  const geoValueOf = (id: string): string => {
    if (!rules.get(id)?.dryRun) return `${label}! ${id}`
    const hits = rulesHitByNetwork(parseNetwork(id), rules, lengths)
    const isOnlyCounted = rules.get(hits.at(-1) ?? '')?.dryRun
    return `${label}${isOnlyCounted ? '' : '!'} ${hits.join(' ')}`
  }
  function* networks(): Iterable<readonly [string, string]> {
    yield [NO_ADDRESS, '']
    for (const id of rules.keys()) if (id !== NO_ADDRESS) yield [id, geoValueOf(id)]
  }
  return {
    // Here `rows` builds the lines of the `geo` block.
    http: [block('geo', [variable(`raft_in_${kind}`)], [rows(networks)])],
    // `look` names the nginx variable that decides whether a request runs njs for this kind. Only a
    // denied client runs njs. The allow list does nothing by itself; other kinds read its variable.
    look: kind === 'deny' ? `\${raft_in_deny}` : '',
    isOnlyAddresses: true,
  }
}

/**
 * Renders the deny list or the allow list for TCP and UDP sites. This `geo` block has only the
 * enforced rules, and each value is the rule's id.
 */
export function streamAddresses(
  kind: string,
  rules: ReadonlyMap<string, CommonFields>,
): NonNullable<NativePart['files']> {
  function* networks(): Iterable<readonly [string, string]> {
    for (const [id, { dryRun }] of rules) if (!dryRun) yield [id, id]
  }
  const table = block('geo', [variable(`raft_in_${kind}`)], [rows(networks)])
  // The block goes into a file of its own, such as `stream-deny.conf`.
  return rules.size === 0 ? [] : [[streamListFileOf(kind), [table]]]
}

/** Returns the distinct prefix lengths, the longest first. */
function prefixLengthsOf(rules: ReadonlyMap<string, CommonFields>): number[] {
  const bitsOf = (id: string): number => Number(id.split('/')[1] ?? (id.includes(':') ? 128 : 32))
  return [...new Set(Array.from(rules.keys(), bitsOf))].sort((a, b) => b - a)
}

/**
 * Returns the ids of the rules that count a hit for a client in this network. The list begins with
 * the narrowest rule, and ends with the first enforced rule. If the prefixes of several rules end
 * in the same byte of the address, only one of these rules is listed. The njs lookup in shared
 * memory has the same limitation, and this `geo` block must count the same hits as that lookup.
 */
function rulesHitByNetwork(
  { bytes, bits }: Network,
  rules: ReadonlyMap<string, CommonFields>,
  lengths: readonly number[],
): string[] {
  const byLastByte = new Map<number, string>()
  for (const length of lengths.filter(prefixLength => prefixLength <= bits)) {
    const id = formatNetwork(widen({ bytes, bits }, length))
    const rule = rules.get(id)
    const lastByte = Math.max(1, Math.ceil(length / 8))
    if (rule === undefined || (rule.dryRun && byLastByte.has(lastByte))) continue
    byLastByte.set(lastByte, id)
    if (!rule.dryRun) break
  }
  return [...byLastByte.values()]
}
