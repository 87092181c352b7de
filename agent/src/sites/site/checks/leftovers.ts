/**
 * Checks that tell the user what stays behind or stops working when a site, a path or a maintenance
 * ends: a pool that is still in use, a canary, a certificate that edges would no longer receive,
 * and another cause that keeps the site closed.
 */

import { namesText } from '../../../lib/pure/format.ts'
import {
  findingSubject,
  type Guard,
  type GuardContext,
  type RuleDiff,
} from '../../changes/guards/guard.ts'
import { isEnforced } from '../../model/health/closed.ts'
import type { RuleKind } from '../../model/rules/kind.ts'
import type { SiteCertificates } from '../../model/sites/certificate.ts'
import { namesOf, poolsOf } from '../../model/sites/parts.ts'
import type { Site } from '../../model/sites/site.ts'
import { CANARY, POOL } from '../../pools/feature.ts'
import { reasonToKeepPool } from '../changes.ts'
import { SITE } from '../kind.ts'
import type { Remark, SlowSiteCheck } from './site-check.ts'

export const POOL_KEPT = 'POOL_KEPT'
export const EDGES_LOSE_CERTIFICATE = 'EDGES_LOSE_CERTIFICATE'

/** Reports a pool that the site has created and no longer uses, but that something else needs. */
export const KEPT_POOL_CHECK: SlowSiteCheck = {
  reason: POOL_KEPT,
  severity: 'inform',
  *check({ name, before, after }, context) {
    const used = poolsOf(after?.stored ?? {})
    for (const pool of poolsOf(before?.stored ?? {})) {
      if (used.includes(pool) || context.after(POOL, pool)?.site !== name) continue
      const reason = reasonToKeepPool(pool, name, context.rules)
      if (reason !== null) yield { message: `the pool ${pool} stays: ${reason}` }
    }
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
  const lossOf = async (name: string): Promise<Remark | null> => {
    const edges = await certificates.edgesDependingOn(name)
    if (edges.length === 0) return null
    const edge = edges.length === 1 ? edges[0] : 'EDGE'
    return {
      message: `HTTPS for ${name} stops on ${namesText(edges)}: no site uses the certificate any more, so only edges with a label get it`,
      remedy: `for each edge that has your own server, run: raft-nginx gateway label ${edge} certificates=without-site`,
    }
  }
  return {
    reason: EDGES_LOSE_CERTIFICATE,
    severity: 'off',
    check: ({ name, after }) => (after === null ? [lossOf(name)] : []),
  }
}

const REASON = 'STILL_CLOSED'
/** This stand-in is enough to read the rules of the kind, which belongs to another feature. */
const MAINTENANCE = { name: 'maintenance' } as RuleKind

/**
 * A site can be closed by its own option `maintenance`, by a maintenance rule for one of its names,
 * and by the rule for all hosts. When a change ends one of these, this guard names the others.
 */
export const STILL_CLOSED_GUARD: Guard = {
  reasons: { [REASON]: 'inform' },
  concerns: endsMaintenance,
  check: (changes, context) =>
    changes.flatMap(change => {
      const finding = { reason: REASON, subjects: [findingSubject(change)] }
      return remainingCauses(change, context).map(cause => ({ ...cause, ...finding }))
    }),
}

function endsMaintenance({ kind, before, after }: RuleDiff): boolean {
  if (kind === MAINTENANCE.name)
    return isEnforced(before ?? undefined) && !isEnforced(after ?? undefined)
  if (kind !== SITE.name || before === null || after === null) return false
  return Boolean((before as Site).maintenance?.on) && !(after as Site).maintenance?.on
}

function remainingCauses({ kind, id, after }: RuleDiff, context: GuardContext): Remark[] {
  const hosts = kind === SITE.name ? namesOf(id, after as Site) : [id]
  const rules = [...context.rules.all(MAINTENANCE)]
    .filter(
      ([host, rule]) => isEnforced(rule) && (host === '*' || id === '*' || hosts.includes(host)),
    )
    .map(([host]) => ({
      message: `the maintenance rule for ${host === '*' ? 'all hosts' : host} still holds, so visitors get 503`,
      remedy: `to end it, run: raft-nginx maintenance remove '${host}'`,
    }))
  const sites = [...context.rules.all(SITE)]
    .filter(
      ([name, site]) => site.maintenance?.on && (id === '*' || namesOf(name, site).includes(id)),
    )
    .map(([name]) => ({
      message: `the site ${name} is still in maintenance, so visitors get 503`,
      remedy: `to end it, run: raft-nginx site set '${name}' --maintenance off`,
    }))
  return [...rules, ...sites]
}
