/**
 * A site check that reports when a site changes from HTTP to TCP or UDP, or back. Users may expect
 * that `--tcp` adds a port to an HTTP site. In fact, the site then stops serving HTTP.
 */
import { isStream } from '../../model/sites/streams.ts'
import { SITE } from '../kind.ts'
import { isServing, type SiteCheck } from './site-check.ts'

export const STREAM_SWITCH_CHECK: SiteCheck = {
  reason: 'PROTOCOL_CHANGED',
  severity: 'inform',
  isLoss: (change, { field }) => isServing(change) && field !== 'tls',
  // `stored` is the site after the change. `isStream` is true for a TCP or UDP site.
  *check({ name, stored }, context) {
    const before = context.before(SITE, name)
    if (before === undefined || isStream(before) === isStream(stored)) return
    if (isStream(stored))
      yield {
        field: stored.tcp === undefined ? 'udp' : 'tcp',
        message: 'the site stops serving HTTP and HTTPS',
        remedy: 'to have both, undo this and give the port to a site with another name',
      }
    else if (stored.tls === 'off')
      yield {
        field: 'tls',
        message: 'the site now serves HTTP, but no HTTPS',
        remedy: 'for HTTPS, add --tls auto',
      }
  },
}
