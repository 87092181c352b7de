/**
 * Gives every site its certificate. `SiteCertificateReconciler` watches the stored sites, and
 * requests or releases certificates to match. So a command that adds a site only writes the site.
 * The certificate follows even if that command is interrupted. The class also tells the site
 * commands the state of a site's certificate.
 *
 *     sites ─► needs.ts ─► plan.ts, gate.ts ─► store.ts ─┬► own-ca.ts signs at once (internal CA)
 *                                                        └► ../tasks.ts orders by ACME, with fallback.ts
 *
 * Only the leader writes. The leader needs no lock, because it sends no ACME order here, and
 * because each write fails if the certificates have changed since they were read.
 *
 * What must never happen: a site changes or removes a valid certificate that an operator has
 * stored; a site loses a valid certificate before it has a new one; a CA is asked to validate a
 * name whose challenges no gateway can answer yet.
 *
 * `certificateNeedOf` returns what a site needs: `wanted` has the names and the CA, and `key` is
 * the name of the certificate's record. A `CertificateIndex` is the stored state, with look-ups by
 * host name.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import type { Cancel } from '../../../lib/os/clock.ts'
import { clusterClock } from '../../../lib/os/cluster-clock.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { WriteFailed } from '../../../platform/records.ts'
import type { Operation } from '../../../store/api/kv/transaction.ts'
import type { FieldError } from '../../../types/field-errors.ts'
import type { SiteProblem } from '../../../types/gateways/rules-status.ts'
import type {
  AccountBinding,
  SiteCertificate,
  SiteCertificates,
  SiteTls,
} from '../../model/sites/certificate.ts'
import type { Certificates } from '../certificates.ts'
import { CLUSTER_AS_AUTHOR, changeContextOf, createWriteWithHistory } from '../recording.ts'
import { ensureStoreKey, registerAccount } from '../requests.ts'
import { withOrderDueNow } from '../schedule.ts'
import {
  type ChangeContext,
  INTERNAL_CA,
  put,
  type State,
  type WantedCertificate,
  type Write,
} from '../store.ts'
import { OrderGate, type ServedSites } from './gate.ts'
import { allSiteNames, CertificateIndex, certificateNeedOf } from './needs.ts'
import { dueAtInternalCa, ensureRoot, issueDueCertificates } from './own-ca.ts'
import { type Plan, planSiteCertificates } from './plan.ts'
import { describeSiteCertificate, hasWantedCertificate, siteTlsError } from './state.ts'
import { UnservedSites } from './unserved.ts'

const TICK_MS = 250
const RETRY_MS = 2_000
/**
 * The interval at which `gatewayProblems` runs. It must run regularly to measure how long a
 * certificate has been missing from nginx.
 */
const CHECK_GATEWAY_MS = 2_000
/** The `CertificateIndex` is rebuilt at this interval, because certificates expire without a write. */
const INDEX_MAX_AGE_MS = 5_000
/** The maximum number of certificate records in one write. */
const CHANGES_MAX = 250
/**
 * `refresh` waits at most this long for the certificate records to be brought in line with the
 * sites.
 */
const REFRESH_MS = 500
/**
 * After a site has changed, the compiler waits at most this long for the internal CA to issue the
 * site's certificate. Site and certificate then need only one reload.
 */
const COMPILER_WAIT_MS = 1_000
/** The minimum pause between two queries to all edges. */
const EDGES_PAUSE_MS = 1_000

export interface StoredSites {
  /**
   * Returns the enabled sites, including the sites of a running rollout, as of the last entry that
   * this node has applied. It returns the same map until a site changes.
   */
  read(): Promise<ReadonlyMap<string, SiteTls>>
  /** Returns the sites as of the last change that was announced to the listeners. */
  now(): ReadonlyMap<string, SiteTls>
  onChange(listener: () => void): Cancel
  /**
   * Whether a gateway is meant to serve a site. While a rollout adds names to the site, it is false
   * for all gateways. That delays the order, because the CA could reach a gateway that does not
   * have the new names yet.
   */
  isFor?(node: string, site: string): boolean
}

export class SiteCertificateReconciler implements SiteCertificates {
  readonly #certificates: Certificates
  readonly #sites: StoredSites
  readonly #write: Write
  /** Gives the internal CA access to the store. This class makes its own writes through it too. */
  readonly #caContext: ChangeContext
  /** Delays a site's order until the gateways can answer its challenges. */
  readonly #orderGate: OrderGate
  /** Finds the sites whose certificate has not reached this host's nginx. */
  readonly #unserved = new UnservedSites()
  #cachedIndex: CertificateIndex | null = null
  /** The inputs of the last plan that needed no write. */
  #upToDateInputs: readonly [index: CertificateIndex, sites: object] | null = null
  #running: Promise<void> | null = null
  /** Whether `#reconcile` has been called since the last plan began. */
  #isStale = false
  /** The time of the last change of a site. */
  #changedAt = Number.NEGATIVE_INFINITY
  #edgesAskedAt = Number.NEGATIVE_INFINITY
  /** The error of the last attempt to write the certificates, or null. */
  #problem: string | null = null
  #pausedUntil = Number.NEGATIVE_INFINITY

  constructor(certificates: Certificates, sites: StoredSites) {
    const { store, options } = certificates
    this.#certificates = certificates
    this.#sites = sites
    this.#write = createWriteWithHistory(options.node, store, CLUSTER_AS_AUTHOR)
    const reports = (digests: readonly string[]) => this.#gatewayReports(digests)
    this.#orderGate = new OrderGate(reports, options.clock, sites.isFor)
    this.#caContext = changeContextOf(certificates, this.#write)
  }

  start(): Cancel {
    const { clock } = this.#certificates.options
    const stops = [
      this.#sites.onChange(() => {
        this.#changedAt = clock.now()
        void this.#reconcile()
      }),
      clock.every(TICK_MS, () => void this.#reconcile()),
      clock.every(CHECK_GATEWAY_MS, () => void this.gatewayProblems()),
    ]
    return () => {
      this.#pausedUntil = Number.POSITIVE_INFINITY
      for (const stop of stops) stop()
    }
  }

  /** Whether the internal CA is about to issue a certificate for a site that has just changed. */
  isIssuing(): boolean {
    const { local, options } = this.#certificates
    if (options.clock.now() > this.#changedAt + COMPILER_WAIT_MS) return false
    // `local` has the certificates that this host can decrypt. `edgeKey` is set only on an edge.
    const index = this.#indexOf(local.state)
    const edgeName = options.edgeKey && options.node.status().id
    return [...this.#sites.now()].some(([id, site]) => {
      if (edgeName && !this.#sites.isFor?.(edgeName, id)) return false
      const { wanted, key: recordName } = certificateNeedOf(index, id, site)
      if (wanted?.settings.directory !== INTERNAL_CA || recordName === null) return false
      return !hasWantedCertificate(index.state.certificates.get(recordName), wanted, index.now)
    })
  }

  /** Returns the enabled sites, by their first names. */
  readSites(): Promise<ReadonlyMap<string, SiteTls>> {
    return this.#sites.read()
  }

  /** Returns the sites whose certificate this host's nginx should have, but does not. */
  gatewayProblems(): SiteProblem[] {
    const { gateway, options } = this.#certificates
    const generation = gateway.source.running()
    // The gateway is stuck if errors have kept it from offering the compiler any certificates.
    const { isStuck } = gateway
    if (generation === null && !isStuck) return []
    const stored = { sites: this.#sites.now(), certificates: this.#indexOf() }
    const facts = { ...stored, report: gateway.report(), generation, isStuck }
    return this.#unserved.problems(facts, options.clock.now())
  }

  /**
   * Brings the certificates up to date. Call it before `stateOf` and `fault`, which read a cache.
   */
  async refresh(): Promise<void> {
    const { store, options } = this.#certificates
    await new Promise<void>(resolve => {
      const cancel = options.clock.after(REFRESH_MS, resolve)
      void this.#reconcile().then(cancel).then(resolve)
    })
    await store.read()
  }

  stateOf(id: string, site: SiteTls): SiteCertificate {
    return describeSiteCertificate(this.#indexOf(), id, site, this.#problem)
  }

  /** Returns the valid certificate that visitors get for a name, whoever has stored it. */
  servedFor(host: string): { name: string; issuer: string; notAfter: number } | undefined {
    const found = this.#indexOf().served(host)
    return found && { name: found.record.name, issuer: found.issuer, notAfter: found.notAfter }
  }

  /**
   * Returns why the site cannot have the TLS that it asks for, or null if it can.
   * @param isLimited whether the caller is not an admin, and so may not choose a CA
   */
  fault(id: string, site: SiteTls, isLimited: boolean): FieldError | null {
    const hasDnsHook = this.#certificates.options.settings.dnsHook !== null
    return siteTlsError(this.#indexOf(), id, site, { isLimited, hasDnsHook })
  }

  /**
   * Creates what a site's certificate needs before the site is written: the key that encrypts
   * private keys, and the internal CA or the ACME account. Returns why that has failed, or null.
   */
  async prepare(id: string, site: SiteTls, binding?: AccountBinding): Promise<FieldError | null> {
    const state = await this.#certificates.store.read()
    const { wanted, key: recordName } = certificateNeedOf(this.#indexOf(state), id, site)
    if (wanted === null || site.off) return null

    try {
      // If the internal CA has a root and this host can decrypt it, the encryption key exists
      // already.
      const hasKey = state.roots.size > 0 && this.#certificates.gateway.report().hasKey
      if (!hasKey) await ensureStoreKey(this.#certificates, this.#write)
      if (wanted.settings.directory === INTERNAL_CA) await ensureRoot(this.#caContext)
      else await this.#openAccount(wanted, site, binding)

      // A user who sets a site again after a failed order has probably fixed the cause. So the
      // order is retried now.
      await this.#caContext.change(({ certificates }) => {
        const record = certificates.get(recordName ?? '')
        const isWaiting = record?.failure && record.orderAt > clusterClock.ms()
        return isWaiting ? [put('certificates', record.name, withOrderDueNow(record))] : []
      })
      return null
    } catch (error) {
      // A failed write, as in an election, is not the site's fault. The client may try again.
      if (error instanceof WriteFailed) throw error
      return { field: 'tls', message: messageOf(error) }
    }
  }

  /** Hands a site's certificate over to the operator, so that it is renewed without the site. */
  keep(id: string): Promise<void> {
    return this.#caContext.change(state => {
      const record = this.#indexOf(state).owned.get(id)
      if (!record?.wanted) return []
      const { site: _, ...wanted } = record.wanted
      // A running order is dropped if it omits names that have failed validation (`leftOut`),
      // because only the orders of sites may omit names.
      const order = record.leftOut ? null : record.order
      return [put('certificates', record.name, { ...record, wanted, order, leftOut: null })]
    })
  }

  edgesDependingOn(id: string): Promise<string[]> {
    return this.#certificates.edgesDependingOn(id)
  }

  /** Returns the sites that each responding gateway serves. */
  async #gatewayReports(digests: readonly string[]): Promise<ServedSites[]> {
    const { clock, gather } = this.#certificates.options
    if (gather.hasEdges) {
      await sleep(Math.max(0, this.#edgesAskedAt + EDGES_PAUSE_MS - clock.now()))
      this.#edgesAskedAt = clock.now()
    }
    const { responses } = await this.#certificates.reports({}, digests)
    return responses.flatMap(({ nodes, value }) =>
      nodes.map(node => ({ node, sites: value?.sites })),
    )
  }

  /**
   * Opens the ACME account now if the site has its own settings for the CA, so that a mistake in
   * them shows at once. Otherwise no CA is contacted, so that a site can be added while the default
   * CA is down.
   */
  async #openAccount(
    { settings }: WantedCertificate,
    { acme = {} }: SiteTls,
    binding: AccountBinding | undefined,
  ): Promise<void> {
    const { directory, ca, email } = acme
    const known = this.#certificates.store.state.authorities.get(settings.directory)
    if (!(directory || ca || binding || (email && known))) return

    const request = { ...settings, ca, email, binding, agreeToTerms: true }
    const authority = await registerAccount(this.#certificates, this.#write, request)
    await this.#caContext.change(({ authorities }) => {
      const old = authorities.get(settings.directory)
      if (old?.email === authority.email && old.ca === authority.ca) return []
      // `isOfSites` says that only sites have chosen this CA, so it never becomes the default CA.
      const base = old ?? { ...authority, usedAt: 0, isOfSites: true }
      const changed = { ...base, email: authority.email, ca: authority.ca }
      return [put('authorities', settings.directory, changed)]
    })
  }

  #indexOf(state: State = this.#certificates.store.state): CertificateIndex {
    const now = clusterClock.ms()
    const last = this.#cachedIndex
    if (last?.state === state && Math.abs(now - last.now) <= INDEX_MAX_AGE_MS) return last
    this.#cachedIndex = new CertificateIndex(state, now)
    return this.#cachedIndex
  }

  /**
   * Resolves when the certificates reflect everything that this node has applied so far. It never
   * rejects.
   */
  #reconcile(): Promise<void> {
    this.#isStale = true
    this.#running ??= this.#stepUntilCurrent().finally(() => {
      this.#running = null
    })
    return this.#running
  }

  async #stepUntilCurrent(): Promise<void> {
    const { node, clock, logger } = this.#certificates.options
    while (this.#isStale && clock.now() >= this.#pausedUntil) {
      this.#isStale = false
      try {
        const { role, ready } = node.status()
        if (role === 'leader' && ready && (await this.#step())) this.#isStale = true
        this.#problem = null
      } catch (error) {
        const problem = messageOf(error)
        if (problem !== this.#problem) logger.warn({}, `sites get no certificates: ${problem}`)
        this.#problem = problem
        this.#pausedUntil = Math.max(this.#pausedUntil, clock.now() + RETRY_MS)
      }
    }
  }

  /**
   * Plans once, writes the changes, and has the internal CA issue its due certificates. Returns
   * false if there was nothing to do.
   */
  async #step(): Promise<boolean> {
    const sites = await this.#sites.read()
    const index = this.#indexOf(await this.#certificates.store.read())
    if (this.#upToDateInputs?.[0] === index && this.#upToDateInputs[1] === sites) return false

    const namesOfSite = (id: string) => allSiteNames(id, sites.get(id) ?? {})
    const plan = (current: CertificateIndex) =>
      planSiteCertificates(current, sites, id => this.#orderGate.mayOrder(namesOfSite(id)))
    const firstPlan = plan(index)
    const hasDue = dueAtInternalCa(index.state, clusterClock.ms()).length > 0
    if (firstPlan.certificates.size === 0 && !hasDue) {
      if (firstPlan.waiting.length === 0) this.#upToDateInputs = [index, sites]
      else this.#orderGate.askInBackground(firstPlan.waiting.map(namesOfSite))
      return false
    }

    const isAdding = [...firstPlan.certificates.values()].some(record => record?.wanted)
    if (isAdding) await ensureStoreKey(this.#certificates, this.#write)
    await this.#caContext.change(state => operationsOf(plan(this.#indexOf(state))))
    await issueDueCertificates(this.#caContext)
    return true
  }
}

/**
 * Turns a plan into one transaction. Deletions come first, because they make room for new records.
 */
function operationsOf({ certificates, authorities }: Plan): Operation[] {
  const changes = [...certificates].sort(([, a], [, b]) => Number(a !== null) - Number(b !== null))
  return [
    ...[...authorities].map(([directory, ca]) => put('authorities', directory, ca)),
    ...changes.slice(0, CHANGES_MAX).map(([name, record]) => put('certificates', name, record)),
  ]
}
