/** The rules of the measured site. */

import type { RuleChange } from '../../../agent/src/sites/model/rules/api-types.ts'

export const HEADER = { name: 'X-Frame-Options', value: 'DENY' }
/** The first of the denied networks, and of the redirects. */
export const DENIED = '127.0.1.7'
export const MOVED = '/shop/old-0'
export const TARGET = '/new'
/** Has a limit of one request a minute. */
export const STRICT_PATH = '/login'
/** No gateway gets as many requests a second. */
export const AMPLE_RATE = 100_000
export const BURST_MAX = 1_000_000

/** Denied networks and redirects. */
export function lists(entries: number): RuleChange[] {
  return [
    ...networks(entries).map(id => ({ kind: 'deny', id, rule: {} })),
    ...paths(entries).map(id => ({ kind: 'redirect', id, rule: { to: TARGET } })),
  ]
}

/** Of these, only the header concerns the measured request. */
export function siteRules(entries: number): RuleChange[] {
  return [
    ...lists(entries),
    { kind: 'header', id: '/*', rule: { headers: { [HEADER.name]: HEADER.value } } },
    { kind: 'limit', id: 'strict', rule: { rate: '1/m', match: [`path:${STRICT_PATH}`] } },
  ]
}

/** An address on loopback that no entry of `networks` covers. */
export function bannedAddress(turn: number): string {
  return `127.0.${2 + (Math.floor(turn / 250) % 160)}.${1 + (turn % 250)}`
}

/** Of three lengths, evenly spread over all of IPv4. The first is a neighbour of the client. */
export function networks(count: number): string[] {
  return Array.from({ length: count }, (_, at) => {
    const block = (0x7f0001 + at * 167) % 2 ** 24
    return `${block >> 16}.${(block >> 8) & 255}.${block & 255}.${['7', '16/28', '0/24'][at % 3]}`
  })
}

export function paths(count: number): string[] {
  return Array.from({ length: count }, (_, at) => `/shop/old-${at}`)
}
