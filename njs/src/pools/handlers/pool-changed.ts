import followsPool from './follows-pool.inner.ts'
import homePool from './home-pool.inner.ts'

/**
 * For a plain site: `1` if the pool of the location, or its canary, differs from that in the worker's generation.
 * agent/src/sites/site/render/changed-pool.ts has the overview.
 */
export default function (r: NginxHTTPRequest): string {
  return followsPool(r, homePool(r)) ? '1' : ''
}
