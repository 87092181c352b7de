/**
 * Delivers the stored certificates to this host's nginx, and reports which of them nginx serves. It
 * runs in every agent. Certificates reach nginx in three ways:
 *
 *     shared memory             `filler.ts` writes them, and no reload is needed
 *     the compiler's files      `compiled/source.ts` offers them to the compiler
 *     the files of config sync  the companion process fetches them (`filesForCompanion`)
 *
 * The private keys in the store are encrypted with the "store key", a symmetric key. Each member
 * keeps it in a local file, its "key file". A member that lacks the store key fetches it from
 * another member.
 *
 * In the stored state, `secretsOf` returns the id of the store key and the thumbprint of the ACME
 * account key. `authorities` are the ACME CAs that the cluster uses.
 */

import { createHash, type KeyObject } from 'node:crypto'
import { existsSync } from 'node:fs'
import type { Clock } from '../../lib/os/clock.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import { keyFromFile, type StoreKey } from '../../platform/key-file.ts'
import type { Config } from '../../platform/settings/config.ts'
import { asLogIndex } from '../../raft/types.ts'
import type { Store, StoreNode } from '../../server/site-manager/interface.ts'
import { CertificateSource, type RunningGeneration } from './compiled/source.ts'
import { httpChallenges, type NginxRows, nginxRows } from './filler.ts'
import type { FilesReply, FilesRequest, GatewayReport } from './messages.ts'
import { type CertificateStore, issuedCertificates, secretsOf } from './store.ts'

const KEY_RETRY_MS = 1_000
/**
 * The rows for nginx's shared memory are built again at this interval, because certificates expire.
 */
const REBUILD_MS = 60_000
/**
 * A member counts as having lost contact with the leader once its data is this stale. The value
 * must be less than `CUT_OFF_MS` in `certificates.ts`, which is how long an order waits for a
 * member that does not respond.
 */
const STALENESS_MS_MAX = 1_000
/**
 * Unchanged rows are sent to nginx again at least this often, to notice that nginx has restarted
 * and lost its shared memory.
 */
const RESEND_MS = 900
/** A report waits at most this long for this node to apply the requested log index. */
const APPLY_MS = 2_000
/**
 * A companion that has not requested the certificates for this long no longer counts as running.
 */
const COMPANION_LOST_MS = 15_000
/** A certificate with a longer name gets no files of config sync. */
const COMPANION_NAME_MAX = 96

export interface LocalOptions {
  readonly settings: Config['certificates']
  readonly node: StoreNode
  /** Writes the key file. */
  readonly offers: Store['store']
  /**
   * Makes nginx's zone hold these rows. It is null if nginx has no shared memory.
   * @throws Error for the operator
   */
  readonly fill: ((rows: NginxRows, hasLeaderContact: boolean) => Promise<void>) | null
  /** The edge's private key. It is set only on an edge. */
  readonly edgeKey?: KeyObject | undefined
  readonly clock: Clock
  readonly logger: Logger
}

/** The certificates of this host. On an edge, these are only the ones that the edge can decrypt. */
export type LocalStore = Pick<CertificateStore, 'read' | 'state'>

/** The content for nginx's shared memory: named texts ("rows"), as `filler.ts` describes them. */
interface BuiltRows {
  /** A cache key made of all inputs of the rows. The rows are built again when the key changes. */
  readonly cacheKey: string
  readonly rows: NginxRows
  /** The fingerprints of the certificates whose keys this host can decrypt. */
  readonly fingerprints: readonly string[]
}

export class LocalGateway {
  /** Offers the certificates to the compiler, and keeps the compiler's last report. */
  readonly source: CertificateSource
  readonly #options: LocalOptions
  readonly #store: LocalStore
  #storeKey: StoreKey | null = null
  #keyProblem: string | null = null
  #lastKeyAttempt = { id: '', at: 0 }
  #builtRows: BuiltRows = { cacheKey: '', rows: new Map(), fingerprints: [] }
  /** The rows that nginx's memory holds. */
  #rowsInNginx: BuiltRows | null = null
  /** The time at which the rows are sent again, even if they have not changed. */
  #resendAt = 0
  /** Whether this node has caught up with the leader at least once since the agent started. */
  #hasCaughtUp = false
  #problem: string | null = null
  /** The fingerprints that the companion has last reported, and the time of that report. */
  #companion = { served: [] as string[], at: Number.NEGATIVE_INFINITY }
  #runningUpdate: Promise<void> | null = null

  constructor(options: LocalOptions, store: LocalStore) {
    this.#options = options
    this.#store = store
    this.source = new CertificateSource(options.settings.keyFile)
  }

  /**
   * True if the last update has failed, and no update since the agent's start has got as far as
   * offering the certificates to the compiler.
   */
  get isStuck(): boolean {
    return this.#problem !== null && this.source.digest() === null
  }

  /**
   * Returns the key that encrypts the private keys in the store.
   * @throws Error for the operator
   */
  storeKey(): StoreKey {
    const id = secretsOf(this.#store.state)?.keyId ?? ''
    if (this.#storeKey?.id !== id) this.#storeKey = keyFromFile(this.#options.settings.keyFile, id)
    return this.#storeKey
  }

  /** Passes changes on to nginx, and refills its shared memory after a restart. Never rejects. */
  update(): Promise<void> {
    this.#runningUpdate ??= this.#update()
      .then(() => this.#keyProblem, messageOf)
      .then(problem => {
        if (problem !== null && problem !== this.#problem && this.#store.state.version > 0) {
          this.#options.logger.warn({}, `nginx does not get certificates: ${problem}`)
        }
        this.#problem = problem
        this.#runningUpdate = null
      })
    return this.#runningUpdate
  }

  /** Like `update`, but first waits for a running update, which may have missed the last change. */
  async updateAfterChange(): Promise<void> {
    await this.#runningUpdate
    await this.update()
  }

  /**
   * Waits until this node has applied the log up to `index`, updates nginx, and returns `report()`.
   */
  async reportAt(index: number): Promise<GatewayReport> {
    const isApplied = await this.#options.node.waitApplied(asLogIndex(index), APPLY_MS)
    await this.#runningUpdate
    this.#resendAt = 0
    await this.update()
    return { ...this.report(), ...(!isApplied && { problem: 'it is behind the other members' }) }
  }

  /** Returns which certificates nginx serves now, and why nginx lacks any stored certificate. */
  report(): GatewayReport {
    const { fill, clock } = this.#options
    const hasKey =
      this.#storeKey !== null && this.#storeKey.id === secretsOf(this.#store.state)?.keyId
    const { served, at } = this.#companion
    const generation = this.source.running()
    // nginx has up to three sources of certificates. A source that is not in use is null.
    const found = servedCertificates({
      memory: fill && (this.#rowsInNginx?.fingerprints ?? []),
      companion: clock.now() - at < COMPANION_LOST_MS ? served : null,
      generation,
    })
    // A generation is fresh while the compiler is still sending reports about it.
    const sites = generation?.isFresh && (generation.sites ?? [])
    return { ...found, hasKey, problem: this.#problem ?? found.problem, ...(sites && { sites }) }
  }

  /**
   * Returns why nginx's memory, the compiler's files or the companion's files lack a stored
   * certificate, or null if all of them are up to date.
   */
  async whyOutdated(): Promise<string | null> {
    const { served, problem } = await this.reportAt(0)
    const { fill, settings } = this.#options
    const all = issuedCertificates(await this.#store.read())
    if (all.length === 0) return null
    const firstMissing = (fingerprints: readonly string[], wanted = all) =>
      wanted.find(({ fingerprint }) => !fingerprints.includes(fingerprint))?.name

    const generation = this.source.running()
    // The companion writes the certificates as files if nginx has no shared memory, or if the
    // setting `certificates.files` is on. It counts only once it has reported.
    const hasCompanion = Number.isFinite(this.#companion.at) && (fill === null || settings.files)
    const forCompanion = all.filter(({ name }) => name.length <= COMPANION_NAME_MAX)
    const missingInFiles = hasCompanion
      ? firstMissing(this.#companion.served, forCompanion)
      : undefined
    if (missingInFiles)
      return `config sync has no file with the certificate ${missingInFiles}: see "raft-nginx config-sync status"`

    const isGenerationOutdated =
      generation?.isBehind || (generation && firstMissing(generation.served))
    if (generation && isGenerationOutdated) return generation.problem ?? whyBehind(generation)

    const missingInNginx = hasCompanion ? firstMissing(served, forCompanion) : firstMissing(served)
    return missingInNginx
      ? (problem ?? `nginx does not have the certificate ${missingInNginx} yet`)
      : null
  }

  /**
   * Returns the response to an HTTP challenge for an nginx without shared memory. With shared
   * memory, njs/src/certificates/rows.ts does this.
   */
  async challengeResponse(token: string): Promise<string | null> {
    const state = await this.#store.read()
    // A node without contact with the leader may not have received the challenge. So it computes
    // the response from the token and the thumbprint of the account key (RFC 8555, 8.1).
    const isCutOff = state.authorities.size > 0 && !this.#hasLeaderContact()
    const computed = isCutOff ? `${token}.${secretsOf(state)?.thumbprint}` : null
    return httpChallenges(state).get(token) ?? computed
  }

  /**
   * Returns the certificates that the companion writes as files. The private keys stay encrypted,
   * because the companion reads the key file itself. The request has the digest of the last
   * response (`known`), and the fingerprints of the certificates in the companion's files
   * (`served`).
   */
  async filesForCompanion({ known, served }: FilesRequest): Promise<FilesReply> {
    const { settings, fill, clock } = this.#options
    this.#companion = { served, at: clock.now() }
    const state = await this.#store.read()
    const all = fill === null || settings.files ? issuedCertificates(state) : []
    const hash = createHash('sha256')
    for (const { fingerprint, storedAt } of all) hash.update(`${fingerprint} ${storedAt}`)
    const digest = all.length === 0 ? '' : hash.digest('hex')
    const keyId = secretsOf(state)?.keyId ?? ''
    return { digest, keyFile: settings.keyFile, keyId, certificates: digest === known ? null : all }
  }

  async #update(): Promise<void> {
    const { fill, clock, node, edgeKey } = this.#options
    // After a restart or a reset, this node's store may be older than the compiler's files. So the
    // compiler is offered nothing until the node has caught up with the leader once.
    this.#hasCaughtUp ||= edgeKey ? node.status().ready : this.#hasLeaderContact()

    const state = await this.#store.read()
    const id = secretsOf(state)?.keyId
    if (id !== undefined) await this.#ensureKey(id)
    const key = this.#storeKey?.id === id ? this.#storeKey : null
    const hasKeyFile = this.#keyProblem === null

    // Build the rows again, and offer the certificates to the compiler, if an input has changed.
    const minute = Math.floor(clock.now() / REBUILD_MS)
    const cacheKey = `${state.version} ${key?.id} ${hasKeyFile} ${this.#hasCaughtUp} ${minute}`
    if (cacheKey !== this.#builtRows.cacheKey) {
      const now = clock.clusterMs()
      const rows: NginxRows = fill ? nginxRows(state, key, now, this.#hasCaughtUp) : new Map()
      const readable = issuedCertificates(state).filter(({ name }) => rows.get(`pair ${name}`))
      const fingerprints = readable.map(({ fingerprint }) => fingerprint)
      this.#builtRows = { cacheKey, rows, fingerprints }
      if (this.#hasCaughtUp) this.source.offer(state, hasKeyFile, now)
    }

    // Send the rows to nginx. If the cluster uses an ACME CA, a member sends a request in every
    // update, even without a change. From these requests nginx knows that the member is in contact
    // with the leader, and so has all challenges.
    if (fill === null || id === undefined) return
    const isFilled = this.#rowsInNginx === this.#builtRows && clock.now() < this.#resendAt
    if (isFilled && (edgeKey || state.authorities.size === 0)) return
    this.#resendAt = clock.now() + RESEND_MS
    try {
      await fill(this.#builtRows.rows, this.#hasLeaderContact())
      this.#rowsInNginx = this.#builtRows
    } catch (error) {
      this.#rowsInNginx = null
      throw error
    }
  }

  /**
   * Reads the store key with this id, or fetches it from another member. If the key file has been
   * deleted, it is written again from memory.
   */
  async #ensureKey(id: string): Promise<void> {
    const { settings, offers, clock } = this.#options
    if (this.#lastKeyAttempt.id === id && clock.now() - this.#lastKeyAttempt.at < KEY_RETRY_MS)
      return
    this.#lastKeyAttempt = { id, at: clock.now() }
    try {
      if (this.#storeKey?.id !== id) await offers.call('obtainKey', id)
      const key = this.storeKey()
      if (!existsSync(settings.keyFile)) await offers.call('addKey', key.line())
      this.#keyProblem = null
    } catch (error) {
      this.#keyProblem = messageOf(error)
    }
  }

  /**
   * Whether this node is in contact with the leader. Without that contact, a gateway computes the
   * responses to ACME challenges instead of looking them up. An edge always returns false, so that
   * it can answer a challenge which it has not received yet. Orders therefore need not wait for
   * edges.
   */
  #hasLeaderContact(): boolean {
    if (this.#options.edgeKey) return false
    const { stalenessMs } = this.#options.node.status()
    return stalenessMs !== null && stalenessMs < STALENESS_MS_MAX
  }
}

// Works out which certificates this gateway's visitors get. A certificate can reach nginx through
// shared memory, through the files that the companion of config sync writes, or through the
// compiler's files (a "generation"). Files take effect only with a reload, so the result also says
// whether a reload is needed.

export interface CertificateSources {
  /** The fingerprints in nginx's shared memory, or null if nginx has no shared memory. */
  readonly memory: readonly string[] | null
  /** The fingerprints in the files of config sync, or null if no companion reports. */
  readonly companion: string[] | null
  /**
   * The generation that nginx runs, or null if no compiler has reported. Its flags say that the
   * compiler is still reporting (`isFresh`), that the store has newer certificates (`isBehind`),
   * and that a `server` block takes its certificates from the store (`isUsed`).
   */
  readonly generation: RunningGeneration | null
}

type ServedReport = Omit<GatewayReport, 'hasKey'>

const NO_SOURCE_TEXT =
  'nginx has no shared memory, and no compiler reports what it runs: start nginx and raft-nginx-compiler'
const OLD_FILE_TEXT = 'nginx has an older certificate as a file: start raft-nginx-compiler'
/** A reload is `due` if the compiler will do it by itself, and `manual` if an operator must. */
const RELOAD_TEXTS = {
  due: 'nginx gets the last change with a pending reload: see "raft-nginx status"',
  manual: 'nginx gets the last change with its next reload: run "raft-nginx rules compile"',
} as const

/**
 * Returns the fingerprints of the served certificates, and why nginx lacks the last change, if it
 * does.
 */
export function servedCertificates({
  memory,
  companion,
  generation,
}: CertificateSources): ServedReport {
  // nginx serves what its memory holds, except in `server` blocks that read an older certificate
  // from a file. `displaced` lists the certificates that those blocks should serve.
  if (memory !== null) {
    const displaced = new Set(generation?.displaced)
    const served = memory.filter(fingerprint => !displaced.has(fingerprint))
    return { served, ...problemAndReload(generation, displaced.size > 0) }
  }

  // If nginx has no shared memory, and no `server` block uses the compiler's files, then nginx
  // serves the certificates in the companion's files.
  if (companion !== null && !generation?.isUsed) return { served: companion, problem: null }

  // If no compiler is reporting, it is unknown what nginx serves.
  if (!generation?.isFresh) {
    const affectsVisitors = generation?.isUsed && generation.isBehind
    return { served: [], problem: NO_SOURCE_TEXT, ...(affectsVisitors && { reload: 'manual' }) }
  }

  // If the companion writes files too, a certificate counts only if both sets of files have it.
  const served = generation.served.filter(fingerprint => companion?.includes(fingerprint) ?? true)
  return { served, ...problemAndReload(generation, true) }
}

/** Returns why nginx runs outdated certificate files, and what the operator can do about it. */
function whyBehind({ isFresh, reload }: RunningGeneration): string {
  return isFresh ? RELOAD_TEXTS[reload === 'auto' ? 'due' : 'manual'] : OLD_FILE_TEXT
}

/**
 * Returns the generation's problem, and the kind of reload that it needs, if any.
 * @param affectsVisitors whether visitors notice if the generation is behind
 */
function problemAndReload(
  generation: RunningGeneration | null,
  affectsVisitors: boolean,
): Omit<ServedReport, 'served'> {
  if (!generation?.isBehind || !affectsVisitors) return { problem: generation?.problem ?? null }
  if (!generation.isFresh) return { problem: OLD_FILE_TEXT, reload: 'manual' }
  const reload = generation.reload === 'auto' ? 'due' : 'manual'
  return { problem: RELOAD_TEXTS[reload], ...(generation.isUsed && { reload }) }
}
