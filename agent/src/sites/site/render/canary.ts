/**
 * Renders the nginx maps that send a request either to a stable pool or to its canary, a second
 * pool that gets a part of the traffic. These maps are for sites with ordinary `upstream` blocks
 * (the "plain form" of form.ts). The other sites use njs/src/pools/handlers/canary-pool.ts, which
 * must choose in the same way.
 *
 * A canary rule has these fields:
 * - `to` is the name of the canary pool.
 * - `matches` lists conditions, such as a header's value. A request that meets one goes to the
 *   canary.
 * - `share` applies to all other requests: of 10,000 visitors, that many go to the canary.
 *
 * `digestNamedMap` and `namedMap` define an nginx `map`, and return its variable. `$raft_pool_name`
 * names the pool that handles the request.
 */
import { hash } from 'node:crypto'
import type { CanaryRow } from '../../../types/njs-types.ts'
import { block, comment, directive, entry, when } from '../../compiler/output/directives.ts'
import { hashKey } from '../../compiler/output/upstreams.ts'
import { template, text, type Value, variable, verbatim } from '../../compiler/output/values.ts'
import { escapeRegex } from './escapes.ts'
import { digestNamedMap, namedMap } from './variables.ts'

const FULL_SHARE = 10_000
const REQUEST_ID = variable('request_id')
/**
 * A random number from 0 to 9999 for a new visitor: the first four decimal digits in `$request_id`.
 * Visitors whose number is below `share` go to the canary.
 */
const NEW_VISITOR_NUMBER = namedMap('rn_new_number', REQUEST_ID, [
  comment('A random number below 10000, for a new visitor of a canary.'),
  entry(String.raw`~^\D*(\d)\D*(\d)\D*(\d)\D*(\d)`, '$1$2$3$4'),
  entry('default', 9999),
])

/**
 * Returns a variable with the name of the pool that gets a request. The variable is a chain of
 * maps, one for each of the rule's `matches`. If no match applies, `poolChosenByShare` chooses the
 * pool.
 */
export function chosenPool(stable: string, canary: CanaryRow): Value {
  return canary.matches.reduce(
    (otherwise, [name, value]) =>
      digestNamedMap('canary', variable(name), [
        entry(value === '' ? '~.' : String.raw`~^${escapeRegex(value)}\z`, text(canary.to)),
        entry('default', otherwise),
      ]),
    poolChosenByShare(stable, canary),
  )
}

/**
 * Returns the value of `Set-Cookie` that stores a new visitor's number, if the rule has a `cookie`.
 * The value is empty if the visitor already has the cookie, or if the request has reached no pool.
 */
export function canaryCookie({ cookie, share }: CanaryRow): readonly Value[] {
  if (cookie === undefined || share === 0) return []
  const line = template`${cookie}=${NEW_VISITOR_NUMBER}; Path=/; Max-Age=2592000; HttpOnly; SameSite=Lax`
  const subject = template`$raft_pool_name;$http_cookie`
  return [
    digestNamedMap('cookie', subject, [
      entry('~^;', ''),
      entry(cookieNumberRegex(cookie), ''),
      entry('default', line),
    ]),
  ]
}

/**
 * Returns a variable with the pool that the rule's `share` chooses. If the rule has `cookie`, the
 * visitor's number in that cookie decides. If the rule has `by`, a hash of that part of the request
 * decides. Otherwise each request is assigned at random.
 */
function poolChosenByShare(stable: string, { to, share, cookie, by }: CanaryRow): Value {
  if (share === 0 || share === FULL_SHARE) return text(share === 0 ? stable : to)

  if (cookie !== undefined) {
    const number = digestNamedMap('number', variable('http_cookie'), [
      entry(cookieNumberRegex(cookie), '$1'),
      entry('default', NEW_VISITOR_NUMBER),
    ])
    return digestNamedMap('canary', number, [
      comment(`The canary gets the visitors with a number below ${share}.`),
      entry(`~${numbersBelowRegex(share)}`, text(to)),
      entry('default', text(stable)),
    ])
  }

  // `hashKey` returns the nginx variable for the part of the request that `by` names.
  const visitor = by === undefined ? REQUEST_ID : splitClientsKey(hashKey(by), to)

  // `share` counts out of 10,000, and `split_clients` takes a percentage.
  const shares = [directive(`${share / 100}%`, verbatim(to)), directive('*', verbatim(stable))]
  const name = `rn_canary_${hash('sha256', JSON.stringify([visitor.source, shares])).slice(0, 24)}`
  return variable(name, [block('split_clients', [visitor, variable(name)], shares)])
}

/**
 * Returns the text that `split_clients` hashes: the value of `by` followed by the canary's name. If
 * the request has no such value, the text is random.
 */
function splitClientsKey(key: Value, canary: string): Value {
  return digestNamedMap('visitor', key, [
    entry('', REQUEST_ID),
    entry('default', template`${key}${canary}`),
  ])
}

/**
 * Returns a regular expression that captures the visitor's number from the `Cookie` header. nginx's
 * `$cookie_NAME` is of no use, because it cannot refer to a cookie with a dot in its name.
 */
function cookieNumberRegex(cookie: string): string {
  return String.raw`~(?:^|; *)${escapeRegex(cookie)}=(\d{1,4})(?:;|$)`
}

/**
 * Returns a regular expression for the decimal numbers from 0 to `limit - 1`, because a map cannot
 * compare numbers. Leading zeros are allowed. For 250, the result is
 * `^0*(?:\d{1,2}|1\d\d|2[0-4]\d)$`.
 */
export function numbersBelowRegex(limit: number): string {
  const digits = String(limit)
  const anyDigits = (count: number): string => String.raw`\d`.repeat(count)
  const shorter = when(digits.length > 1, String.raw`\d{1,${digits.length - 1}}`)

  // A number of the same length is smaller if it begins like the limit, and then has a lower digit.
  const sameLength = [...digits].flatMap((digit, index) => {
    const lowest = index === 0 && digits.length > 1 ? 1 : 0
    const highest = Number(digit) - 1
    const start = digits.slice(0, index) + (highest === lowest ? lowest : `[${lowest}-${highest}]`)
    return when(highest >= lowest, start + anyDigits(digits.length - index - 1))
  })
  return `^0*(?:${[...shorter, ...sameLength].join('|')})$`
}
