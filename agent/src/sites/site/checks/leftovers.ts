/**
 * Site checks for removals. They tell the user what stays behind or stops working when a site or
 * one of its paths is removed: a pool that is still in use, a canary, and a certificate that edges would no
 * longer receive. An edge is a gateway that is not a member of the Raft cluster.
 *
 * A check gets the site `before` and `after` the change; `after` is null for a removal. A pool's
 * field `site` names the site that has created the pool.
 */
import { namesText } from '../../../lib/pure/format.ts'
import type { SiteCertificates } from '../../model/sites/certificate.ts'
import { poolsOf } from '../../model/sites/parts.ts'
import { CANARY, POOL } from '../../pools/feature.ts'
import { reasonToKeepPool } from '../changes.ts'
import type { SlowSiteCheck } from './site-check.ts'

export const POOL_KEPT = 'POOL_KEPT'
export const EDGES_LOSE_CERTIFICATE = 'EDGES_LOSE_CERTIFICATE'

/** Reports a pool that the site has created and no longer uses, but that something else needs. */
export const KEPT_POOL_CHECK: SlowSiteCheck = {
  reason: POOL_KEPT,
  severity: 'inform',
  check({ name, before, after }, context) {
    const used = poolsOf(after?.stored ?? {})
    // `keptBecause` is a text such as `the site x uses it`, or null if nothing needs the pool.
    return poolsOf(before?.stored ?? {})
      .filter(pool => !used.includes(pool) && context.after(POOL, pool)?.site === name)
      .map(pool => ({ pool, keptBecause: reasonToKeepPool(pool, name, context.rules) }))
      .filter(({ keptBecause }) => keptBecause !== null)
      .map(({ pool, keptBecause }) => ({ message: `the pool ${pool} stays: ${keptBecause}` }))
  },
}

/** Reports a canary that is removed together with the site's use of its pool. */
export const ENDED_CANARY_CHECK: SlowSiteCheck = {
  reason: 'CANARY_ENDED',
  severity: 'inform',
  check({ before, after }, context) {
    const oldPools = poolsOf(before?.stored ?? {})
    const newPools = poolsOf(after?.stored ?? {})
    return [...new Set([...oldPools, ...newPools])]
      .filter(pool => oldPools.includes(pool) !== newPools.includes(pool))
      .filter(pool => context.before(CANARY, pool) && !context.after(CANARY, pool))
      .map(pool => ({ message: `the canary of the pool ${pool} is removed` }))
  },
}

/**
 * Reports the edges that lose the site's certificate when the site is removed. The check is off
 * except for `site remove --keep`, with which the operator replaces the site by a hand-written
 * `server` block that still needs the certificate.
 */
export function keptCertificateCheck(certificates: SiteCertificates): SlowSiteCheck {
  return {
    reason: EDGES_LOSE_CERTIFICATE,
    severity: 'off',
    async check({ name, after }) {
      const edges = after === null ? await certificates.edgesDependingOn(name) : []
      if (edges.length === 0) return []
      const edge = edges.length === 1 ? edges[0] : 'EDGE'
      return [
        {
          message: `HTTPS for ${name} stops on ${namesText(edges)}: no site uses the certificate any more, so only edges with a label get it`,
          remedy: `for each edge that has your own server, run: raft-nginx gateway label ${edge} certificates=without-site`,
        },
      ]
    },
  }
}
