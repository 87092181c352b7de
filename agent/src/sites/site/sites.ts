/**
 * This file has the overview of the sites feature, and the class `Sites`, which computes the status of sites for the
 * routes. A site is a set of host names that all gateways serve. It is stored as a rule (kind.ts), and its backends as
 * ordinary pools. A rule is a record of gateway configuration that Raft replicates.
 *
 *     write    writer.ts, on the leader: changes.ts makes the rules, guard.ts and checks/
 *              judge them, and they are committed as one log entry
 *     serve    on each gateway, the compiler runs render/ and reloads nginx;
 *              sites/certificates/sites/ gets the certificate
 *     status   `Sites` asks the gateways once for all sites; model/health/site.ts judges each
 *
 * What must never happen: two sites have one name; a site loses a pool that it uses; a site's limit
 * or maintenance affects a request to another site; a write is reported as active while a gateway
 * is behind.
 */

import { messageOf } from '../../lib/pure/error-message.ts'
import type { Config } from '../../platform/settings/config.ts'
import type { RuleBook } from '../changes/rule-book.ts'
import type { Gateways, Reports } from '../compiler/agent/feature.ts'
import type { Target } from '../model/gateways/progress.ts'
import { hasApplied } from '../model/gateways/state.ts'
import { isInMaintenance } from '../model/health/closed.ts'
import { type SiteFacts, type SiteJudge, siteHealth } from '../model/health/site.ts'
import { streamBackendsOf } from '../model/pools/route.ts'
import type { SiteInfo, SiteStatus } from '../model/sites/api-types.ts'
import type { SiteCertificates } from '../model/sites/certificate.ts'
import { siteGateways } from '../model/sites/gateways.ts'
import { machinesOf } from '../model/sites/machines.ts'
import { locationsOf, namesOf, pathKey, poolsOf } from '../model/sites/parts.ts'
import { maskSecrets } from '../model/sites/secrets.ts'
import type { Site } from '../model/sites/site.ts'
import { isStream } from '../model/sites/streams.ts'
import {
  type BackendProbe,
  backendStatuses,
  HEALTH,
  POOL,
  type Pool,
  type Prober,
  REGISTERED,
} from '../pools/feature.ts'
import {
  BadSite,
  lastSiteChangeIndex,
  type StoredRulesByKind,
  storedPool,
  storedSite,
  storedSiteToSpec,
} from './changes.ts'
import { type StoreUrls, usesOfStore } from './checks/machines.ts'
import { SITE, serverBlockHash } from './kind.ts'
import { Readiness, type ReadinessOptions } from './readiness.ts'
import { streamTakeOverText } from './render/streams/gateway-streams.ts'
import { faultsOf, withoutLocalFailures, withSocketHealth } from './reported.ts'
import { siteTextAsync } from './site-text.ts'

/** The stored sites and the gateways' reports at one moment. */
export interface Survey {
  readonly stored: StoredRulesByKind
  readonly reports: Reports
  /** Fresh probe results by pool. They are used until the health checker has stored results. */
  readonly probes?: ReadonlyMap<string, readonly BackendProbe[]>
}

/** What a verdict is about. By default, it is about the stored site on all its gateways. */
interface Scope {
  readonly nodes?: ReadonlySet<string> | undefined
  readonly target?: Target
}

/** A request to one gateway to compile and reload. */
type ReloadRequest = Parameters<Gateways['compile']>[1]

interface SitesOptions {
  readonly book: RuleBook
  readonly gateways: Pick<Gateways, 'reportsWithShortWait' | 'compile' | 'ownHealth' | 'local'>
  readonly certificates: SiteCertificates
  readonly prober: Prober
  readonly settings: Config['sites']
  readonly storeUrls: StoreUrls
  readonly self: ReadinessOptions['self']
}

export class Sites {
  readonly book: RuleBook
  readonly certificates: SiteCertificates
  readonly prober: Prober
  readonly readiness: Readiness
  readonly storeUrls: StoreUrls
  readonly #gateways: SitesOptions['gateways']
  readonly settings: Config['sites']
  /**
   * For each site: the rule as last seen, its hash from `serverBlockHash`, and the log index at
   * which that hash last changed. A gateway must have reloaded for that index.
   */
  readonly #reloads = new Map<string, { site: Site; version: string; index: number }>()
  /** The version of the rules from which `#reloads` was last updated. */
  #recordedVersion = ''
  #idsByAlias: Map<string, string> | null = null

  constructor(options: SitesOptions) {
    const { book, gateways, certificates, prober, settings, self } = options
    this.storeUrls = options.storeUrls
    this.readiness = new Readiness({ sites: this, gateways, self })

    this.prober = prober
    this.book = book
    this.#gateways = gateways
    this.certificates = certificates
    this.settings = settings
  }

  /**
   * Returns the stored rules with every change that this node has applied. The returned maps are
   * not copies, so they show later changes too. As a side effect, this method updates `#reloads`.
   */
  async stored(): Promise<StoredRulesByKind> {
    const rules = await this.book.current()
    const version = `${this.book.index} ${this.book.versions}`
    if (version !== this.#recordedVersion) this.#recordReloads(rules.stored(SITE))
    this.#recordedVersion = version
    const kinds = new Map(this.book.kinds.map(kind => [kind.name, rules.stored(kind)]))
    return kind => kinds.get(kind) ?? new Map()
  }

  #recordReloads(sites: ReadonlyMap<string, { rule: Site; index: number }>): void {
    this.#idsByAlias = null
    for (const name of this.#reloads.keys()) if (!sites.has(name)) this.#reloads.delete(name)
    for (const [name, { rule: site, index }] of sites) {
      const known = this.#reloads.get(name)
      if (known?.site === site) continue
      const version = serverBlockHash(site)
      const since = known?.version === version ? known.index : index
      this.#reloads.set(name, { site, version, index: since })
    }
  }

  /** Returns the id of the site with this name or alias, as of the last call of `stored`. */
  idOf(name: string): string | undefined {
    if (this.#reloads.has(name)) return name
    this.#idsByAlias ??= new Map(
      [...this.#reloads].flatMap(([id, { site }]) =>
        (site.aliases ?? []).map(alias => [alias, id]),
      ),
    )
    return this.#idsByAlias.get(name)
  }

  /**
   * Asks all gateways for their reports.
   * @param token the client's token, which is passed on to the other agents
   */
  async survey(token: string | null): Promise<Survey> {
    const [reports] = await Promise.all([
      this.#gateways.reportsWithShortWait(token),
      this.certificates.refresh(),
    ])
    return { stored: await this.stored(), reports }
  }

  /**
   * Asks for a reload on each gateway that would otherwise apply only a part of a site. A compiler
   * always reloads for a site's `server` block. But a gateway without shared memory needs a reload
   * for the site's pools and limits too, and with `rules.reload: manual` that reload is not
   * automatic.
   *
   * A gateway is not asked if the operator has edited nginx's files (`hasEdit`), because the reload
   * would load an edit that may be unfinished.
   */
  async requestReloads({ reports }: Survey, order: ReloadRequest): Promise<void> {
    const needingReload = reports.gateways.filter(
      ({ rules }) =>
        rules?.hasMemory === false &&
        rules.reload === 'manual' &&
        rules.compiler === 'running' &&
        !rules.hasEdit &&
        !hasApplied(rules, order.index),
    )
    await Promise.all(needingReload.map(({ node }) => this.#gateways.compile(node, order)))
  }

  /**
   * Returns the log indexes that a gateway needs in order to serve the stored site: it must have
   * applied `index`, and reloaded for `reloadIndex`.
   */
  requiredIndexes(name: string, stored: StoredRulesByKind): Target {
    const { rule, index = 0 } = stored('site').get(name) ?? {}
    const known = this.#reloads.get(name)
    return {
      site: name,
      reloadIndex: known && known.site === rule ? known.index : index,
      pools: rule && poolsOf(rule),
      index: lastSiteChangeIndex(name, stored),
    }
  }

  /**
   * Returns the status of a site: its backends, its certificate, its gateways, and its overall
   * state, such as `live`.
   */
  statusOf(name: string, site: Site, survey: Survey): SiteStatus {
    const facts = this.#factsOf(name, site, survey)
    const certificate = this.certificates.stateOf(name, site)
    const { gateways, faults } = facts
    const { state, problems } = siteHealth({ ...facts, certificate })
    const uses = usesOfStore(site, pool => storedPool(pool, survey.stored), this.storeUrls)
    const machines = new Set(locationsOf(site).flatMap(([, location]) => machinesOf(location)))
    return {
      name,
      names: namesOf(name, site),
      summary: SITE.summary(site, name),
      index: lastSiteChangeIndex(name, survey.stored),
      state,
      problems,
      pools: this.#poolsOf(name, site, survey).map(pool =>
        withSocketHealth(pool, faults, gateways.serving),
      ),
      ...(uses.length > 0 && { usesStore: true }),
      ...(machines.size > 0 && { machines: [...machines] }),
      certificate,
      gateways,
    }
  }

  /** Asks all gateways for their reports, and returns a function that judges each site by them. */
  async judge(token: string | null): Promise<SiteJudge> {
    const survey = await this.survey(token)
    return (name, nodes) => {
      const site = storedSite(name, survey.stored)
      if (site === undefined) return null
      const facts = this.#factsOf(name, site, survey, { nodes })
      const certificate = this.certificates.stateOf(name, site)
      // On the gateways outside its group, a site is off by intent.
      const isElsewhere = nodes && facts.gateways.serving + facts.gateways.lacking.length === 0
      return siteHealth({ ...facts, certificate, site: isElsewhere ? { off: true } : site })
    }
  }

  /**
   * Returns how much of a site these gateways do not serve, whichever version of it they run. The
   * cluster's certificate is left out, because a gateway reports it if its own copy is missing.
   */
  lossOn(name: string, site: Site, survey: Survey, nodes: ReadonlySet<string>): number {
    const target = { site: name, index: 0 }
    return siteHealth(this.#factsOf(name, site, survey, { nodes, target })).loss
  }

  #factsOf(name: string, site: Site, survey: Survey, scope: Scope = {}): SiteFacts {
    const { stored, reports, probes } = survey
    const { nodes, target = this.requiredIndexes(name, stored) } = scope
    // With `versions`, only the gateways of the site's group are counted.
    const gateways = {
      ...siteGateways({ ...target, versions: [site], nodes }, reports),
      ...(site.group && { group: site.group }),
    }
    const allFaults = faultsOf(name, reports)
    const faults = allFaults
      .map(fault => ({ ...fault, nodes: fault.nodes.filter(node => nodes?.has(node) ?? true) }))
      .filter(fault => fault.nodes.length > 0)
    // All gateways have taken part in a fresh probe, and their own reports may be older.
    const judged = { faults, serving: gateways.serving }
    const pools = this.#poolsOf(name, site, survey).map(pool =>
      probes?.get(pool.name)?.length ? pool : withoutLocalFailures(pool, allFaults, judged),
    )
    const isClosed = isInMaintenance(name, site, stored('maintenance'))
    return { name, site, isClosed, pools, certificate: null, gateways, faults }
  }

  #poolsOf(name: string, site: Site, { stored, probes }: Survey): SiteStatus['pools'] {
    return poolsOf(site).map(pool => ({
      name: pool,
      // A site's "own" pool holds the backends that the site's spec lists.
      isOwn: storedPool(pool, stored)?.site === name,
      paths: locationsOf(site).flatMap(([, location]) =>
        location.pool === pool ? pathKey(location) || '/' : [],
      ),
      servers: this.serversOf(pool, storedPool(pool, stored), probes?.get(pool)),
    }))
  }

  /**
   * Returns a site's status and spec, or null if there is no such site. Secrets are masked unless
   * the caller may change the site.
   */
  infoOf(name: string, survey: Survey, mayChange: boolean): SiteInfo | null {
    const site = storedSite(name, survey.stored)
    if (site === undefined) return null
    const spec = storedSiteToSpec(name, site, survey.stored)
    const status = this.statusOf(name, site, survey)
    return { ...status, spec: mayChange ? spec : maskSecrets(spec), mayChange }
  }

  /**
   * Returns the site as nginx configuration for this gateway's ports.
   * @throws BadSite
   */
  async nginxText(name: string, site: Site, mayChange: boolean): Promise<string> {
    if (isStream(site)) {
      // The backends are those that the compiler would write now.
      const { rows } = (await this.book.current()).rowsOf(POOL)
      return streamTakeOverText(name, site, this.settings, streamBackendsOf(site.pool ?? '', rows))
    }
    try {
      return await siteTextAsync(name, mayChange ? site : maskSecrets(site), this.settings)
    } catch (error) {
      throw new BadSite([{ field: '', message: messageOf(error) }])
    }
  }

  /**
   * Returns the state and health of each backend of a pool. `healthy` is null if the health is
   * unknown, or differs between gateways.
   * @param probes fresh probe results, which take precedence over the stored health
   */
  serversOf(
    name: string,
    pool: Pool | undefined,
    probes: readonly BackendProbe[] = [],
  ): SiteStatus['pools'][number]['servers'] {
    if (pool === undefined) return []
    // `HEALTH` rules hold the results of health checks. `REGISTERED` rules list the backends that
    // have added themselves to a pool.
    const health = this.book.all(HEALTH).get(name)
    const registered = this.book.all(REGISTERED).get(name)
    return backendStatuses({ pool, health, registered }).map(server => {
      const { state, healthy, detail } = server
      const address = server.address ?? server.name
      const probe = probes.find(result => result.address === server.name)
      if (probe && state === 'up') {
        // `isPartial` means that the backend has passed the probe on only some gateways.
        const passed = probe.isPartial ? null : probe.passed
        return { name: server.name, address, state, healthy: passed, detail: probe.detail }
      }

      // The health checker has run, but has found no address for this backend's host name.
      const isUnresolved = server.address === null && health !== undefined
      return { name: server.name, address, state, healthy: isUnresolved ? false : healthy, detail }
    })
  }
}
