/**
 * Renders the sizes of nginx's hash tables for server names and variables, such as
 * `server_names_hash_bucket_size`. With many sites or long names, nginx's default sizes cause a
 * warning, or nginx does not start. `neighbours` is the operator's own configuration. A size that
 * the operator has set is never overridden.
 */

import { named } from '../../../nginx/config/syntax.ts'
import type { Neighbours } from '../../compiler/operator/neighbours.ts'
import { directive, type Statements, when } from '../../compiler/output/directives.ts'
import { VARIABLES_SIZE } from '../../compiler/output/gateway-config.ts'

const BUCKET_SIZE = 'server_names_hash_bucket_size'
/**
 * Sizes in bytes. `usual` is nginx's default bucket size, `overhead` is the room that a name needs
 * besides its characters, and `ours` is a bucket size that fits any name.
 */
const BUCKET_BYTES = { usual: 64, overhead: 18, ours: 512 }
/** The length of the longest server name that fits into nginx's default bucket. */
export const NAME_CHARS_USUAL = BUCKET_BYTES.usual - BUCKET_BYTES.overhead
/**
 * The numbers of server names above which nginx's defaults may cause a warning: `bucket` for the
 * default bucket size, and `hash` for the default table size.
 */
const NAMES_MAX = { bucket: 40, hash: 200 }

/**
 * Returns the line that enlarges nginx's hash table of variables. It is needed as soon as there is
 * one site, because every site uses the variables for bans and rate limits from fleet-rules.conf,
 * and these alone can overfill the default table.
 */
export function variableSizes(hasSites: boolean, neighbours: Neighbours): Statements {
  return when(hasSites, ...sizeLine(VARIABLES_SIZE.name, VARIABLES_SIZE.value, neighbours))
}

/** Returns the sizes that the server names of the sites and of the operator need together. */
export function nameSizes(siteNames: readonly string[], neighbours: Neighbours): Statements {
  const names = [...siteNames, ...neighbours.names]
  const { length } = names
  const isCrowded =
    length > NAMES_MAX.bucket || names.some(name => keyLengthOf(name) > NAME_CHARS_USUAL)
  const maxSize = length > 8_192 ? 65_536 : 8_192
  return [
    ...when(isCrowded, ...sizeLine(BUCKET_SIZE, BUCKET_BYTES.ours, neighbours)),
    ...when(
      length > NAMES_MAX.hash,
      ...sizeLine('server_names_hash_max_size', maxSize, neighbours),
    ),
  ]
}

/**
 * Returns the directive, unless the operator's `http {}` already has it, because nginx refuses a
 * duplicate. The same error would occur if the operator added the directive later. To make that
 * less likely, callers use this function only when the default size is too small.
 */
function sizeLine(name: string, value: number, { http }: Neighbours): Statements {
  // `named` returns the directives of this name.
  return when(named(http, name).length === 0, directive(name, value))
}

/**
 * Returns an error message if the operator has set a bucket size that is too small for this name,
 * and null otherwise. nginx rounds that size up to a multiple of the default.
 */
export function lengthFault(name: string, neighbours: Neighbours): string | null {
  const size = named(neighbours.http, BUCKET_SIZE)[0]?.args[0]
  const { usual, overhead } = BUCKET_BYTES
  return keyLengthOf(name) > Math.ceil(Number(size) / usual) * usual - overhead
    ? `${name} is too long for "${BUCKET_SIZE} ${size};": remove or raise that line`
    : null
}

/**
 * Returns the length of the name's longest hash key. nginx stores each label of a wildcard name as
 * a key of its own. A regular expression is not in the hash table at all.
 */
function keyLengthOf(name: string): number {
  if (name.startsWith('~')) return 0
  return /^[*.]/.test(name) ? Math.max(...name.split('.').map(label => label.length)) : name.length
}
