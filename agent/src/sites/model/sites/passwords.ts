/** The hashes of basic authentication. nginx computes one for each request, and its worker serves nobody meanwhile. */
import { randomBytes } from 'node:crypto'
import apacheMd5Package from 'apache-md5'
import { z } from 'zod'

const FORMATS =
  /^(?:\$(?:apr1|1|5|6)\$(?:rounds=\d+\$)?[^$:\s]{1,16}\$[\w./]{22,86}|\$2[aby]\$\d\d\$[\w./]{53}|\{S?SHA\}[\w+/]{27,100}={0,2})$/
const BCRYPT_COST_MAX = 5
const ROUNDS_MAX = 5_000
/** The package declares a default export, but exports the function itself. */
const apacheMd5 = apacheMd5Package as unknown as (password: string, salt: string) => string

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
  // The library takes each character for one byte, and nginx hashes UTF-8.
  const bytesOf = (text: string): string => Buffer.from(text).toString('latin1')
  const key = bytesOf(password)
  if (/^\$apr1\$[^$]/.test(old) && apacheMd5(key, bytesOf(old)) === bytesOf(old)) return old
  // The library's own salts come from `Math.random`.
  return apacheMd5(key, `$apr1$${randomBytes(6).toString('base64').replaceAll('+', '.')}`)
}
