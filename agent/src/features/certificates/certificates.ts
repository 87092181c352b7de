/**
 * The certificates of the sites that the gateways serve. (Those of the agents themselves are in `enrolment/`.)
 *
 *     raft-nginx cert ──► requests.ts ────┐
 *     a key with names ─► name-lists.ts ──┼─► store.ts ─► local-gateway.ts ─► filler.ts ─► nginx's memory
 *     the stored sites ─► sites/ ─────────┤
 *     CA ◄─► orderer.ts ◄─► tasks.ts ─────┘               (on every member) ├► compiled/ ─► the compiler ─► a generation
 *            (on the member that holds the lock)                          └► the companion ─► files of config sync
 *
 * A request only stores that a certificate is wanted. The holder of the lock orders what is due (`order.ts`), side by
 * side. It also revokes (`revoker.ts`), and keeps the accounts (`accounts.ts`). Edges lack the key file: see `edges/sharer.ts`.
 *
 * What must never happen: a private key enters the log, a log line or a response without encryption
 * (`platform/key-file.ts`); a crash causes a second certificate; a failed renewal takes the old certificate away.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { ChangeFeed } from '../../machine/kv/change-feed.ts'
import type { Cancel } from '../../os/clock.ts'
import { oneAtATime } from '../../os/one-at-a-time.ts'
import { sendToOperatorPort } from '../../platform/agent-client.ts'
import { type JobLease, startClusterJob } from '../../platform/cluster-job.ts'
import { askAll, type MemberFailed } from '../../platform/gather/members.ts'
import { followChanges } from '../../platform/records.ts'
import type { CertificateInfo, CertificateList } from './api-types.ts'
import { OpenedCertificates } from './edges/opener.ts'
import type { EdgeReports } from './edges/reports.ts'
import { LocalGateway, type LocalOptions, type LocalStore } from './local-gateway.ts'
import { GATEWAY_PATH, gatewayReport, type MemberReport } from './messages.ts'
import { type KeyTrust, NameLists } from './name-lists.ts'
import type { Orderer } from './order-context.ts'
import { OWN_WORK, recordingWrite } from './recording.ts'
import { errorOf, nextOrderAt } from './schedule.ts'
import { accountOf, type Certificate, CertificateStore, type State, type Write } from './store.ts'
import { changeTask, dueTasks, runTasks, type Task } from './tasks.ts'

/** Half of the time after which nginx takes its agent for cut off: see njs/src/certificates/rows.ts. */
const UPDATE_MS = 250
const REPORT_MS = 3_000
const CUT_OFF_MS = 1_700
const DAY_MS = 86_400_000

export class Certificates {
  readonly options: LocalOptions
  readonly store: CertificateStore
  /** What the nginx of this host gets. */
  readonly local: LocalStore
  readonly gateway: LocalGateway
  edges: EdgeReports | null = null
  readonly trust: KeyTrust
  readonly #feed: ChangeFeed
  readonly #lists: NameLists
  readonly #stops: Cancel[] = []
  /** The thumbprint from which the connected edges are known to compute responses. */
  #accountOnEdges: string | null = null

  constructor(options: LocalOptions, feed: ChangeFeed, trust: KeyTrust) {
    this.trust = trust
    this.options = options
    this.#feed = feed
    this.store = new CertificateStore(options.node, feed)
    const { node, settings, edgeKey: privateKey } = options
    this.local = privateKey
      ? new OpenedCertificates({
          name: node.status().id,
          privateKey,
          keyFile: settings.keyFile,
          store: this.store,
          node,
          feed,
        })
      : this.store
    this.gateway = new LocalGateway(options, this.local)
    this.#lists = new NameLists(this.store, trust)
  }

  start(): void {
    const { clock } = this.options
    const stopUpdates = clock.every(UPDATE_MS, () => void this.gateway.update())
    const stopFollowing = followChanges({ feed: this.#feed, clock }, () => this.gateway.follow())
    const stopJob = startClusterJob({
      ...this.options,
      name: 'certificates',
      isWanted: () => this.#refresh().then(() => this.#dueTasks().length > 0),
      run: lease => this.#work(lease),
    })
    this.#stops.push(stopUpdates, stopFollowing, stopJob)
  }

  stop(): void {
    for (const stop of this.#stops) stop()
  }

  /** @throws while the tokens cannot be read */
  followsOpenKey(): boolean {
    return [...this.store.state.lists.keys()].some(key => this.trust.isOpen(key))
  }

  /** Asks the gateways what their nginx has, once it has the latest change. @param among other members to ask */
  async reports(among?: Parameters<typeof askAll>[2]): Promise<MemberReport[]> {
    const { node, sendToPeer } = this.options
    const { version } = await this.store.read()
    const reports = await askAll(
      { node, send: sendToPeer ?? sendToOperatorPort },
      {
        path: `${GATEWAY_PATH}?index=${version}`,
        timeoutMs: REPORT_MS,
        parse: gatewayReport.parse,
        own: () => this.gateway.reportAt(version),
        failed: failure => ({ hasKey: false, served: [], problem: problemOf(failure) }),
      },
      among,
    )
    return reports.map(({ member, value }) => ({ ...value, member }))
  }

  async list(): Promise<CertificateList> {
    const state = await this.store.read()
    await this.#lists.refresh(state)
    const [all, edges] = await Promise.all([
      state.version === 0 ? [] : this.reports(),
      this.edges?.summary(state),
    ])
    const reports = all.filter(({ reload }) => reload !== undefined || state.certificates.size > 0)
    const revocations = [...state.revocations.values()].map(({ name, serial, state, retry }) => ({
      name,
      serial,
      state,
      error: retry?.message ?? null,
    }))
    return {
      certificates: [...state.certificates.values()].map(each => {
        const serving = edges?.serving.get(each.name)
        return { ...describe(each, state, reports), ...(serving && { edges: serving }) }
      }),
      gateways: [
        ...reports.map(({ member, problem, reload }) => ({
          node: member.id,
          problem,
          ...(reload && { reload }),
        })),
        ...(edges?.reloads ?? []),
      ],
      lists: [...state.lists.keys()].map(key => ({
        key,
        faults: this.#lists.faultsOf(key, state),
      })),
      ...(revocations.length > 0 && { revocations }),
    }
  }

  #work(lease: JobLease): Promise<void> {
    const { settings, logger } = this.options
    const recorded = recordingWrite(this.options.node, this.store, OWN_WORK)
    const write: Write = async operations => {
      if (await recorded([lease.guard, ...operations])) return true
      // Throws if it was the lock that has failed.
      await lease.write([])
      return false
    }
    // Changes at the same time would only make each other plan again.
    const inTurn = oneAtATime()
    const orderer: Omit<Orderer, 'signal'> = {
      store: this.store,
      dnsHook: settings.dnsHook,
      lockLost: lease.signal,
      logger,
      change: plan => inTurn(() => this.store.change(write, plan)),
      storeKey: () => this.gateway.storeKey(),
      publish: () => this.#publish(),
      reports: () => this.reports(),
      edgeReports: async () => (await this.edges?.ask()) ?? [],
    }
    // In turn too, so that no tasks start while the store cannot keep up.
    const refresh = () => inTurn(() => this.#refresh())
    return runTasks(orderer, refresh, () => this.#dueTasks())
  }

  /** A gateway that has just been cut off needs a moment until it answers challenges by itself. */
  async #publish(): Promise<void> {
    const started = performance.now()
    const account = accountOf(await this.store.read())
    const isNew = account !== this.#accountOnEdges
    const [reports] = await Promise.all([this.reports(), isNew && this.edges?.ask()])
    this.#accountOnEdges = account
    if (reports.every(({ hasKey }) => hasKey)) return
    await sleep(Math.max(0, started + CUT_OFF_MS - performance.now()))
  }

  async #refresh(): Promise<void> {
    await this.#lists.refresh(await this.store.read())
  }

  #dueTasks(): Task[] {
    const { state } = this.store
    const ofLists = changeTask('lists', state, current => this.#lists.changes(current))
    return [...ofLists, ...dueTasks(state, Date.now())]
  }
}

function problemOf({ status, message }: MemberFailed): string {
  if (status === null) return `its agent does not answer: ${message}`
  return status === 404 ? 'its agent is too old: upgrade it' : message
}

function describe(
  certificate: Certificate,
  state: State,
  reports: readonly MemberReport[],
): CertificateInfo {
  const { name, wanted, issued } = certificate
  const now = Date.now()
  const orderAt = nextOrderAt(certificate, state)
  return {
    name,
    names: [...new Set([name, ...((issued ?? wanted)?.names ?? [])])],
    state: issued !== null && issued.notAfter <= now ? 'expired' : (issued?.origin ?? 'wanted'),
    ordering: orderAt <= now,
    ...(wanted?.site !== undefined && { site: wanted.site }),
    directory: wanted?.settings.directory ?? null,
    issuer: issued?.issuer ?? null,
    serial: issued?.serial ?? null,
    expires: issued && new Date(issued.notAfter).toISOString(),
    daysLeft: issued && Math.floor((issued.notAfter - now) / DAY_MS),
    nextOrder: wanted && new Date(Math.max(now, orderAt)).toISOString(),
    error: errorOf(certificate, state, now),
    servedBy: reports
      .filter(({ served }) => issued !== null && served.includes(issued.fingerprint))
      .map(({ member }) => member.id),
  }
}
