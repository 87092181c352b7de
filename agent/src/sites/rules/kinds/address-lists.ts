/**
 * Defines the rule kinds `deny` and `allow`, whose ids are addresses or networks, and compiles them
 * into rows: named texts in nginx's shared memory, which njs/src/rules/addresses.ts reads.
 *
 * The "depth" of a network is the position of the byte in which its prefix ends, counted from 0.
 * Networks with the same depth and the same bytes before that position share a row. The row lists
 * each value of that last byte that the networks cover. Each value is followed by the number of
 * that byte's bits that belong to the prefix. For example, 203.0.112.0/23 gives these rows:
 *
 *     row name     text        meaning
 *     deny4cb00    ,707,717    IPv4, after the bytes cb 00 (203.0): 0x70 and 0x71, each by 7 bits
 *     deny         c           the depths that have rows, deepest first: a to d, or A to P for IPv6
 *
 * For a count-only rule, the number of bits (0 to 8) is written as a letter (A to I). However long
 * the list is, njs reads at most four rows for an IPv4 address, and a change rewrites one row.
 *
 * A "scope" limits a token to certain rules, as in `ban:fail2ban`. `dryRun` marks a count-only
 * rule.
 */

import { z } from 'zod'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import {
  formatNetwork,
  isHuge,
  isOneAddress,
  overlaps,
  parseNetwork,
  widen,
} from '../../model/network.ts'
import type { CommonFields } from '../../model/rules/api-types.ts'
import {
  COMMON_FIELDS,
  type Compiler,
  parsedBy,
  type RowChanges,
  type RuleKind,
  SOURCE,
  Tally,
} from '../../model/rules/kind.ts'
import { nativeAddresses, streamAddresses } from '../compiled/native-addresses.ts'

/** One network in a row. */
interface RowNetwork {
  /** The lowest value that the network has in the last byte of its prefix. */
  readonly first: number
  /** How many bits of that byte belong to the prefix. */
  readonly bits: number
  readonly isCountOnly: boolean
}

class AddressCompiler implements Compiler<CommonFields> {
  readonly #kind: string
  readonly #rows = new Map<string, readonly RowNetwork[]>()
  readonly #changed = new Set<string>()
  /** The number of networks at each depth, by the depth's letter. */
  readonly #depths = new Tally<string>()

  constructor(kind: string) {
    this.#kind = kind
  }

  update(id: string, rule: CommonFields | null): void {
    const network = parseNetwork(id)
    const isIpv4 = network.bytes.length === 4
    const depth = Math.max(0, Math.ceil(network.bits / 8) - 1)
    const first = network.bytes[depth] ?? 0
    const bits = network.bits - 8 * depth
    const name =
      this.#kind + (isIpv4 ? 4 : 6) + Buffer.from(network.bytes).toString('hex', 0, depth)

    const before = this.#rows.get(name) ?? []
    const after = before
      .filter(entry => entry.first !== first || entry.bits !== bits)
      .concat(rule === null ? [] : { first, bits, isCountOnly: rule.dryRun === true })
    if (after.length === 0) this.#rows.delete(name)
    else this.#rows.set(name, after)

    this.#depths.add((isIpv4 ? 'abcd' : LETTERS).charAt(depth), after.length - before.length)
    this.#changed.add(name)
  }

  *compile(): RowChanges {
    for (const name of this.#changed) yield [name, buildRowText(this.#rows.get(name) ?? []) || null]
    this.#changed.clear()
    yield [this.#kind, this.#depths.values().sort().reverse().join('') || null]
  }
}

/** These letters name the depths of IPv6 networks, and the numbers of bits of count-only rules. */
const LETTERS = 'ABCDEFGHIJKLMNOP'

/**
 * Builds the text of a row. If networks overlap, the row names the smallest one, which then gets
 * the hit. But a rule that acts always takes precedence over a count-only rule.
 */
function buildRowText(entries: readonly RowNetwork[]): string {
  const textByByte = new Map<number, string>()
  const weakestFirst = [...entries].sort(
    (a, b) => Number(b.isCountOnly) - Number(a.isCountOnly) || a.bits - b.bits,
  )
  for (const { first, bits, isCountOnly } of weakestFirst) {
    for (let byte = first; byte < first + (256 >> bits); byte++) {
      textByByte.set(
        byte,
        `,${byte.toString(16).padStart(2, '0')}${isCountOnly ? LETTERS[bits] : bits}`,
      )
    }
  }
  return [...textByByte.values()].sort().join('')
}

/** For a search by address or network, returns a test of whether a rule's id overlaps it. */
function covering(text: string): ((id: string) => boolean) | null {
  const sought = parsedOrNull(() => parseNetwork(text.trim().replace(/^\[(.*)\]$/, '$1'), true))
  if (sought === null) return null
  if (!isOneAddress(sought)) return id => overlaps(parseNetwork(id), sought)
  // For a single address, the ids of all networks that can contain it are computed once. That is
  // far cheaper than parsing each id of a long list.
  const enclosing = Array.from({ length: sought.bits + 1 }, (_, bits) => widen(sought, bits))
  const ids = new Set(enclosing.map(formatNetwork))
  return id => ids.has(id)
}

const schema = z.strictObject({
  ...COMMON_FIELDS,
  source: SOURCE,
  everyone: z.boolean().optional().describe('confirms that 0.0.0.0/0 or ::/0 is meant'),
})

type AddressList = RuleKind<z.output<typeof schema>>

function addressList(name: string): Omit<AddressList, 'schema' | 'summary'> {
  return {
    name,
    id: parsedBy(text => formatNetwork(parseNetwork(text))).describe('an address or a network'),
    // A long list must leave 5 % of nginx's shared memory free for more urgent rules.
    leavesFree: 0.05,
    // Tokens with a `ban:` or `deny:` scope may read all rules of this kind.
    readers: ['ban', 'deny'],
    // One stray line in a downloaded list must not close all sites, or lift all bans and limits.
    // `fault` returns why a rule is invalid, or null.
    fault: ({ everyone }, id) =>
      id.endsWith('/0') && !everyone
        ? `covers every address; if that is intended, run "raft-nginx ${name} add ${id} --everyone"`
        : null,
    covering,
    // `native` renders the static configuration. `hasStreams` says that some site is for TCP or
    // UDP.
    native: ({ rules, surroundings }) => ({
      ...nativeAddresses(name, rules),
      ...(surroundings.hasStreams && { files: streamAddresses(name, rules) }),
    }),
    compiler: () => new AddressCompiler(name),
  }
}

export const DENY: AddressList = {
  ...addressList('deny'),
  schema: schema.meta({ id: 'DenyRule', description: 'Refuses a network with status 403.' }),
  // njs applies the kinds by their `order`, lowest first. `statuses` are the HTTP statuses with
  // which this kind can end a request.
  step: { order: 20, statuses: [403] },
  // A token with the scope `ban:NAME` may manage the bans whose source is NAME, except for huge
  // networks. `limits` explains that to a token that is refused.
  scope: {
    kind: 'ban',
    names: (id, { source }) => (source === undefined || isHuge(id) ? [] : [source]),
    limits: 'a ban: scope needs --source, and a network of at most /8, or /16 for IPv6',
  },
  summary: () => 'refused with 403',
}

export const ALLOW: AddressList = {
  ...addressList('allow'),
  schema: schema.meta({
    id: 'AllowRule',
    description: 'Exempts a network from the deny list, rate limits and maintenance.',
  }),
  summary: () => 'let through',
}
