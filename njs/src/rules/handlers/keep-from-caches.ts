import { FOR_CACHES } from '../../../../agent/src/sites/model/rules/cache-headers.ts'

/** A cache in front of nginx must not give a refusal to other visitors, or after the rule has ended. */
export default function (r: NginxHTTPRequest): void {
  const headers = r.headersOut
  const names = Object.keys(headers)
  for (let at = 0; at < names.length; at++) {
    if (FOR_CACHES.test(names[at] as string)) delete headers[names[at] as string]
  }
  headers['Cache-Control'] = 'no-store'
}
