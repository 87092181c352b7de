/**
 * The results that this version has corrected since the last release. Every other difference fails the test. A result is only
 * corrected if the old one was wrong: a default may change under a stored site only if it lost data or opened a hole.
 * Empty this list when `LAST_RELEASE` moves on.
 */
import { unescape as unescapeQuery } from 'node:querystring'
import { isCommonHeader } from '../../../src/sites/model/sites/common-headers.ts'
import { PATH } from './seeded-sites.ts'
import type { View, Visit } from './visits.ts'

export interface Difference extends Visit {
  /** the name in the views, such as `status`, `header vary` or `backend header cgi.path_info` */
  readonly field: string
  readonly before: View
  readonly after: View
}

export interface Correction {
  readonly reason: string
  /** As narrow as possible. If `error`, `status` or `backend` differs, that is the visit's only difference. */
  covers(difference: Difference): boolean
}

export const CORRECTED: readonly Correction[] = [
  {
    reason: "A path with access rules of its own dropped the site's.",
    covers: ({ spec, exchange, field, after }) =>
      spec.split('"access"').length > 2 &&
      JSON.stringify(exchange).includes(PATH) &&
      // If the backend has refused too, the only difference is that it is no longer asked.
      (field === 'status' || (field === 'backend' && after.backend === 'not asked')
        ? /^40[13]$/.test(`${after.status}`)
        : /user|asked|authorization|cookie|authenticate/.test(field)),
  },
  {
    reason: 'A visitor could choose the address that the backend saw.',
    covers: ({ field, before, after }) =>
      /^backend header (?:cgi\.http_)?(?:x.)?forwarded(?:.for)?$/.test(field) &&
      `${before[field]}`.includes('192.0.2.1') &&
      !`${after[field]}`.includes('192.0.2.1'),
  },
  {
    reason: 'The cache stored the responses to requests with a cookie or an unknown key.',
    covers: ({ spec, exchange, after }) =>
      spec.includes('"cache"') &&
      exchange.headers.some(([name]) => !isCommonHeader(name)) &&
      after.backend === 'asked' &&
      after['header x-cache'] !== 'BYPASS',
  },
  {
    reason: "An option replaced a backend's private or no-store.",
    covers: ({ field, exchange, after }) =>
      field === 'header cache-control' &&
      /private|no-store/.test(`${after[field]}`) &&
      exchange.reply.headers.some(([, value]) => value === after[field]),
  },
  {
    reason: 'A rewrite decoded the escapes in its captures.',
    covers: ({ spec, field, before, after }) =>
      spec.includes('"rewrite"') &&
      field === 'backend target' &&
      normalised(before[field]) === normalised(after[field]),
  },
]

function normalised(target = ''): string {
  return unescapeQuery(target).replace(/\/+/g, '/')
}
