/**
 * The agent's entry point for the sites feature. A site is a host name that the gateways serve,
 * with its backends and options. This file registers the HTTP routes and the guards (checks that
 * the leader runs before it commits a change of a site), and exports what other features need.
 * sites.ts has the overview.
 */

import { untilStopping } from '../../platform/feature.ts'
import { refuse } from '../../platform/http/reply.ts'
import type { RuleBook } from '../changes/rule-book.ts'
import type { Gateways } from '../compiler/agent/feature.ts'
import type { Feature } from '../feature.ts'
import type { SiteCertificates } from '../model/sites/certificate.ts'
import { type EveryGateway, POOL, type Prober } from '../pools/feature.ts'
import type { FleetTraffic } from '../traffic/feature.ts'
import { BadSite } from './changes.ts'
import { directoryGuard } from './checks/directories.ts'
import { siteGuards } from './checks/list.ts'
import { machineCheck } from './checks/machines.ts'
import { slowSiteGuard } from './checks/site-check.ts'
import { streamLoopGuard, streamPortGuard } from './checks/streams.ts'
import { poolSwitchGuard } from './guard.ts'
import { SITE } from './kind.ts'
import { READINESS_ROUTE } from './readiness.ts'
import { SITE_ROUTES } from './routes.ts'
import { Sites } from './sites.ts'

export { planSite, storedSiteToSpec } from './changes.ts'
export { poolsWithoutTls } from './checks/backend-probes.ts'
export { offlineSiteGuard } from './checks/list.ts'
export { tcpBackendFault } from './checks/tcp-backends.ts'
export { escapeForUrl } from './render/escapes.ts'
export { bodySizeOf } from './render/temporary-files.ts'
export { SITE }

/** What this feature needs from other features. Null means that the other feature is off. */
export interface Needs {
  readonly rules: RuleBook | null
  readonly gateways: Gateways | null
  readonly certificates: SiteCertificates | null
  /**
   * The pools feature: `rounds` probes backends, and `everyGateway` asks all gateways about their
   * hosts.
   */
  readonly pools: { readonly rounds: Prober; readonly everyGateway: EveryGateway } | null
  readonly traffic: Pick<FleetTraffic, 'monitor' | 'judgeSites'> | null
}

export const SITES: Feature<Sites, Needs> = {
  routes: [...SITE_ROUTES, READINESS_ROUTE],
  start(agent, { rules, gateways, certificates, pools, traffic }) {
    if (rules === null || gateways === null || certificates === null || pools === null) return null
    const prober = pools.rounds
    const sites = new Sites({
      book: rules,
      gateways,
      certificates,
      prober,
      settings: agent.config.sites,
      storeUrls: () => agent.node.status().members.flatMap(({ gateway }) => gateway ?? []),
      self: { id: agent.config.nodeId, isEdge: agent.tree.isEdge },
    })
    // This says which sites fail on this gateway, according to its traffic.
    gateways.ownHealth = () => traffic?.monitor.faults ?? {}
    if (traffic !== null) traffic.judgeSites = token => sites.judge(token)

    rules.addGuards([
      poolSwitchGuard(prober),
      directoryGuard(pools.everyGateway),
      streamPortGuard(pools.everyGateway),
      streamLoopGuard(pools.everyGateway),
      slowSiteGuard(machineCheck(() => agent.store.call('machineStates'))),
      ...siteGuards(sites),
    ])

    // A token that is limited to a site may also change the pools that the site itself defines. So
    // the tokens feature needs to know which site owns a pool.
    agent.tokens.siteOfPool = name => rules.all(POOL).get(name)?.site

    // `Sites.stored` has a side effect: it records the last change of each site that needed a
    // reload. It is called after every change of a site, so that no change is missed. Errors are
    // ignored here, because the rule book logs them.
    const recordReloads = (kinds: ReadonlySet<string>): void => {
      if (kinds.has(SITE.name)) sites.stored().catch(() => {})
    }
    untilStopping(agent, rules.onChange(recordReloads))
    return sites
  },
  // The routes respond with this refusal if `start` has returned null.
  off: refuse(501, 'NO_KEYS', 'sites need the key-value state machine'),
  // `replyFor` turns an error that a route has thrown into a response.
  replyFor: error =>
    error instanceof BadSite
      ? { ...refuse(400, 'BAD_SITE', error.message), errors: error.errors }
      : null,
}

// The command `explain` uses these functions to predict what a site's configuration does.
export { requiresContentLength } from './render/buffering.ts'
export { needsLookup } from './render/files.ts'
export { isOddSpelling } from './render/spellings.ts'
export { needsFinalSlash, slashRedirectRequestRegex } from './render/strip.ts'
