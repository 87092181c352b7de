/** The sizes of nginx's hash tables, which all sites share. */

import type { Neighbours } from '../../../compiler/operator/neighbours.ts'
import { directive, type Statements, when } from '../../../compiler/output/directives.ts'
import { VARIABLES_SIZE } from '../../../compiler/output/gateway-config.ts'
import { named } from '../../../nginx/config/syntax.ts'

const BUCKET_SIZE = 'server_names_hash_bucket_size'
/** nginx's usual bucket, what a name takes of it beside its letters, and a bucket for any name. */
const BUCKET_BYTES = { usual: 64, overhead: 18, ours: 512 }
export const NAME_CHARS_USUAL = BUCKET_BYTES.usual - BUCKET_BYTES.overhead
/** With more names, nginx may warn that its buckets are too small, or too few. */
const NAMES_MAX = { bucket: 40, hash: 200 }

/** A second line of these would stop nginx, and the operator may write one. So they are there only if they are needed. */
export function hashSizes(
  ours: readonly string[],
  hasVariables: boolean,
  neighbours: Neighbours,
): Statements {
  const names = [...ours, ...neighbours.names]
  const line = (isNeeded: boolean, name: string, value: number) =>
    when(isNeeded && named(neighbours.http, name).length === 0, directive(name, value))
  const { length } = names
  const isCrowded = length > NAMES_MAX.bucket || names.some(name => keyOf(name) > NAME_CHARS_USUAL)
  return [
    ...line(hasVariables, VARIABLES_SIZE.name, VARIABLES_SIZE.value),
    ...line(isCrowded, BUCKET_SIZE, BUCKET_BYTES.ours),
    ...line(length > NAMES_MAX.hash, 'server_names_hash_max_size', length > 8_192 ? 65_536 : 8_192),
  ]
}

/** Null: the name fits into the operator's buckets. */
export function lengthFault(name: string, neighbours: Neighbours): string | null {
  const size = named(neighbours.http, BUCKET_SIZE)[0]?.args[0]
  const { usual, overhead } = BUCKET_BYTES
  return keyOf(name) > Math.ceil(Number(size) / usual) * usual - overhead
    ? `${name} is too long for "${BUCKET_SIZE} ${size};": remove or raise that line`
    : null
}

/** The length of its longest key: nginx keeps a wildcard label by label, and an expression apart. */
function keyOf(name: string): number {
  if (name.startsWith('~')) return 0
  return /^[*.]/.test(name) ? Math.max(...name.split('.').map(each => each.length)) : name.length
}
