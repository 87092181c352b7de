/**
 * Chooses between the stable pool and its canary in a plain site, in the same way as
 * njs/src/pools/handlers/canary-pool.ts.
 */
import { hash } from 'node:crypto'
import { block, comment, directive, entry, when } from '../../../compiler/output/directives.ts'
import { hashKey } from '../../../compiler/output/upstreams.ts'
import { template, text, type Value, variable, verbatim } from '../../../compiler/output/values.ts'
import type { CanaryRow } from '../../../model/njs-types.ts'
import { escapeRegex } from './escapes.ts'
import { mapped, namedMap } from './variables.ts'

const NUMBERS = 10_000
const REQUEST_ID = variable('request_id')
const NEW_NUMBER = namedMap('rn_new_number', REQUEST_ID, [
  comment('A random number below 10000, for a new visitor of a canary.'),
  entry(String.raw`~^\D*(\d)\D*(\d)\D*(\d)\D*(\d)`, '$1$2$3$4'),
  entry('default', 9999),
])

/** Returns the name of the pool that gets a request. */
export function chosenPool(stable: string, canary: CanaryRow): Value {
  return canary.matches.reduce(
    (otherwise, [name, value]) =>
      mapped('canary', variable(name), [
        entry(value === '' ? '~.' : String.raw`~^${escapeRegex(value)}\z`, text(canary.to)),
        entry('default', otherwise),
      ]),
    byShare(stable, canary),
  )
}

/**
 * Returns the value of `Set-Cookie` if the canary has a cookie. The value is empty unless a new
 * visitor has reached a pool.
 */
export function canaryCookie({ cookie, share }: CanaryRow): readonly Value[] {
  if (cookie === undefined || share === 0) return []
  const line = template`${cookie}=${NEW_NUMBER}; Path=/; Max-Age=2592000; HttpOnly; SameSite=Lax`
  const subject = template`$raft_pool_name;$http_cookie`
  return [
    mapped('cookie', subject, [
      entry('~^;', ''),
      entry(storedNumber(cookie), ''),
      entry('default', line),
    ]),
  ]
}

function byShare(stable: string, { to, share, cookie, by }: CanaryRow): Value {
  if (share === 0 || share === NUMBERS) return text(share === 0 ? stable : to)
  if (cookie !== undefined) {
    const number = mapped('number', variable('http_cookie'), [
      entry(storedNumber(cookie), '$1'),
      entry('default', NEW_NUMBER),
    ])
    return mapped('canary', number, [
      comment(`The canary gets the visitors with a number below ${share}.`),
      entry(`~${numbersBelow(share)}`, text(to)),
      entry('default', text(stable)),
    ])
  }
  const visitor = by === undefined ? REQUEST_ID : visitorBy(hashKey(by), to)
  const shares = [directive(`${share / 100}%`, verbatim(to)), directive('*', verbatim(stable))]
  const name = `rn_canary_${hash('sha256', JSON.stringify([visitor.source, shares])).slice(0, 24)}`
  return variable(name, [block('split_clients', [visitor, variable(name)], shares)])
}

function visitorBy(key: Value, canary: string): Value {
  return mapped('visitor', key, [
    entry('', REQUEST_ID),
    entry('default', template`${key}${canary}`),
  ])
}

/**
 * Uses a regular expression, because `$cookie_NAME` cannot refer to a cookie with a dot in its
 * name.
 */
function storedNumber(cookie: string): string {
  return String.raw`~(?:^|; *)${escapeRegex(cookie)}=(\d{1,4})(?:;|$)`
}

/**
 * Returns a regular expression for the decimal numbers from 0 to `limit - 1`. As in the script,
 * they may have leading zeros.
 */
export function numbersBelow(limit: number): string {
  const digits = String(limit)
  const anyDigits = (count: number): string => String.raw`\d`.repeat(count)
  const shorter = when(digits.length > 1, String.raw`\d{1,${digits.length - 1}}`)
  const asLong = [...digits].flatMap((digit, at) => {
    const lowest = at === 0 && digits.length > 1 ? 1 : 0
    const highest = Number(digit) - 1
    const start = digits.slice(0, at) + (highest === lowest ? lowest : `[${lowest}-${highest}]`)
    return when(highest >= lowest, start + anyDigits(digits.length - at - 1))
  })
  return `^0*(?:${[...shorter, ...asLong].join('|')})$`
}
