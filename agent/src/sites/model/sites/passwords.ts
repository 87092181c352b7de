/** The hashes of basic authentication. nginx computes one for each request, and its worker serves nobody meanwhile. */
import { createHash, randomBytes } from 'node:crypto'
import { z } from 'zod'

const FORMATS =
  /^(?:\$(?:apr1|1|5|6)\$(?:rounds=\d+\$)?[^$:\s]{1,16}\$[\w./]{22,86}|\$2[aby]\$\d\d\$[\w./]{53}|\{S?SHA\}[\w+/]{27,100}={0,2})$/
const BCRYPT_COST_MAX = 5
const ROUNDS_MAX = 5_000
const DIGITS = './0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz'
/** The bytes of the digest, in the groups in which they are written. */
const GROUPS = [[0, 6, 12], [1, 7, 13], [2, 8, 14], [3, 9, 15], [4, 10, 5], [11]] as const

export const PASSWORD_HASH = z
  .string()
  .regex(FORMATS, 'must be a hash as htpasswd writes it, such as $apr1$… or $2y$…')
  .refine(
    hash =>
      Number(/^\$2.\$(\d\d)/.exec(hash)?.[1] ?? 0) <= BCRYPT_COST_MAX &&
      Number(/^\$\w+\$rounds=(\d+)/.exec(hash)?.[1] ?? 0) <= ROUNDS_MAX,
    `would slow down all sites, because nginx computes it for each request: the limit is the cost ${BCRYPT_COST_MAX}, or ${ROUNDS_MAX} rounds. Give the password, or a hash of "htpasswd -nm"`,
  )

/**
 * Apache's MD5 scheme: the default of `htpasswd`, and the only one with rounds that every build of nginx knows.
 * @param old is returned if it is a hash of this password
 */
export function hashPassword(password: string, old = ''): string {
  const oldSalt = /^\$apr1\$([^$]+)/.exec(old)?.[1]
  if (oldSalt !== undefined && apr1(password, oldSalt) === old) return old
  return apr1(password, Array.from(randomBytes(8), byte => DIGITS[byte % 64]).join(''))
}

function md5(...parts: readonly (string | Buffer)[]): Buffer {
  return parts.reduce((hash, part) => hash.update(part), createHash('md5')).digest()
}

function apr1(password: string, salt: string): string {
  const key = Buffer.from(password)
  const bits = [...key.length.toString(2)].reverse()
  let digest = md5(
    ...[key, '$apr1$', salt, Buffer.alloc(key.length, md5(key, salt, key))],
    ...bits.map(bit => (bit === '1' ? '\0' : key.subarray(0, 1))),
  )
  for (let round = 0; round < 1000; round++) {
    const [first, last] = round % 2 ? [key, digest] : [digest, key]
    digest = md5(first, round % 3 ? salt : '', round % 7 ? key : '', last)
  }
  const text = GROUPS.flatMap((group: readonly number[]) => {
    const value = group.reduce((sum, at) => sum * 256 + digest.readUInt8(at), 0)
    return Array.from({ length: group.length + 1 }, (_, at) => DIGITS[(value >> (6 * at)) % 64])
  })
  return `$apr1$${salt}$${text.join('')}`
}
