import { FOR_CACHES } from '../../../../agent/src/sites/model/rules/cache-headers.ts'

/** For a response that its backend has marked `private` or `no-store`: takes back what header rules have told caches. */
export default function keepPrivate(r: NginxHTTPRequest): string {
  const headers = r.headersOut
  Object.keys(headers).forEach(name => {
    if (!FOR_CACHES.test(name)) return
    const own = r.variables[`upstream_http_${name.toLowerCase().replace(/-/g, '_')}`] || ''
    const value = /no-store/i.test(`${headers[name]}`) && !/no-store/i.test(own) ? 'no-store' : own
    if (value === '') delete headers[name]
    else headers[name] = value
  })
  return ''
}
