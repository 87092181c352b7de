/**
 * Runs on the leader, and gives each edge the private keys of the sites that it serves. It receives
 * the whole log, but the private keys in it are encrypted with a key that only members have, in a
 * local "key file". So the leader stores the private keys a second time, encrypted for "audiences":
 * sets of edges, such as a gateway group.
 *
 *     the edge's own key ─decrypts─► its grant, which holds the key of each of its audiences
 *     an audience's key  ─decrypts─► the copies of the certificates that this audience needs
 *
 * The other files of this folder:
 *
 *     audiences.ts   decides which edges get which certificates, by labels and rules
 *     records.ts     defines the stored audiences, grants and copies
 *     plan.ts        plans the next write, which this file commits
 *     opener.ts      decrypts the copies on an edge, for local-gateway.ts
 *     reports.ts     collects what the edges serve
 *
 * All records are in the log, so an edge gets them like any other data and sends no request. A new
 * edge costs one small record, and so does a renewal. After an edge has left an audience, the
 * audience gets a new key before another certificate is encrypted for it.
 *
 * The key of a state machine's secrets is shared like a private key, with the edges whose sites name the machine.
 *
 * Three things must never happen. An edge must not be able to decrypt a private key that no site of
 * its groups has ever used. An edge must not be able to decrypt a private key that was stored after
 * the edge had left the group. No other secret of the members, such as a key of their key file, may
 * be encrypted for an edge.
 *
 * A "grant" and a "copy" are stored records. A copy is a certificate whose private key is encrypted
 * for audiences. The "placement" says which gateways serve which sites.
 */

import type { Cancel } from '../../../lib/os/clock.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { hasSameItems } from '../../../lib/pure/remember-last.ts'
import { MACHINE_SECRETS } from '../../../platform/machine-secrets.ts'
import { commit, type RecordFeed } from '../../../platform/records.ts'
import type { Store } from '../../../server/site-manager/interface.ts'
import type { Certificates } from '../certificates.ts'
import { secretsOf } from '../store.ts'
import {
  audiencesOfCertificates,
  audiencesOfEdge,
  audiencesOfMachine,
  type Placement,
} from './audiences.ts'
import { type KeyToShare, nextWrite, type SharingState } from './plan.ts'
import { copyNameOfMachine, NOTHING_SHARED, readShared } from './records.ts'

const TICK_MS = 250
const RETRY_MS = 2_000
/**
 * The leader plans again at this interval even if nothing was written. When a certificate expires,
 * a site may switch to another certificate, which its edges then need.
 */
const REPLAN_MS = 60_000

export interface SharerOptions {
  readonly certificates: Pick<Certificates, 'store' | 'gateway' | 'options'>
  readonly roster: Pick<Store['roster'], 'all' | 'size'>
  readonly placement: () => Promise<Placement>
  readonly feed: RecordFeed
}

export class KeySharer {
  readonly #options: SharerOptions
  /** The stored audiences, grants and copies, as they were last read. */
  #shared = NOTHING_SHARED
  /** The inputs of the last plan that needed no write. */
  #upToDateInputs: readonly unknown[] = []
  /**
   * The version of the store's hidden keys and the minute at the time of the last plan. The leader
   * plans again when either changes.
   */
  #lastPlanned = ''
  #isRunning = false
  #pausedUntil = Number.NEGATIVE_INFINITY
  /** The last error, kept so that the same error is logged only once. */
  #problem: string | null = null

  constructor(options: SharerOptions) {
    this.#options = options
  }

  /** Starts to watch for changes. Call it on every member; only the leader writes. */
  start(): Cancel {
    const { certificates, feed } = this.#options
    let version = -1
    const stops = [
      certificates.options.clock.every(TICK_MS, () => void this.#updateRecords()),
      feed.onBatch(() => {
        // `reservedKeysVersion` changes with every write to the store's hidden keys.
        if (version !== feed.reservedKeysVersion) queueMicrotask(() => void this.#updateRecords())
        version = feed.reservedKeysVersion
      }),
    ]
    return () => {
      this.#pausedUntil = Number.POSITIVE_INFINITY
      for (const stop of stops) stop()
    }
  }

  /** Plans and writes until the records are up to date. It never rejects. */
  async #updateRecords(): Promise<void> {
    const { certificates, feed } = this.#options
    const { clock, logger } = certificates.options
    if (this.#isRunning) return
    this.#isRunning = true
    try {
      while (clock.now() >= this.#pausedUntil) {
        const minute = Math.floor(clock.now() / REPLAN_MS)
        const current = `${feed.reservedKeysVersion} ${minute}`
        if (current === this.#lastPlanned || !this.#isLeaderWithSecrets()) break
        await this.#step(minute)
        this.#lastPlanned = current
        this.#problem = null
      }
    } catch (error) {
      const problem = messageOf(error)
      if (problem !== this.#problem) logger.warn({}, `edges get no certificates: ${problem}`)
      this.#problem = problem
      this.#pausedUntil = Math.max(this.#pausedUntil, clock.now() + RETRY_MS)
    }
    this.#isRunning = false
  }

  /**
   * Whether this node leads, and the cluster has a key for encrypting private keys. Without that
   * key, no certificate has been stored yet.
   */
  #isLeaderWithSecrets(): boolean {
    const { store, options } = this.#options.certificates
    if (secretsOf(store.state) === null) return false
    const { role, ready } = options.node.status()
    return role === 'leader' && ready
  }

  /**
   * Plans and makes one write. The order of the reads matters: the placement is read last, so that
   * it is never older than the private keys or the list of edges. Otherwise an outdated label or
   * group could give an edge a private key to which the edge has lost the right.
   */
  async #step(minute: number): Promise<void> {
    const { certificates, roster } = this.#options
    const { store, gateway, options } = certificates
    const shared = await readShared(options.node, this.#shared)
    this.#shared = shared
    if (roster.size + shared.grants.size + shared.audiences.size + shared.copies.size === 0) return

    const state = await store.read()
    const machines = await MACHINE_SECRETS.all(options.node)
    const edges = [...roster.all().values()]
    const placement = await this.#options.placement()

    const inputs = [
      shared,
      state,
      placement,
      minute,
      ...edges,
      ...machines.map(({ index }) => index),
    ]
    if (hasSameItems(inputs, this.#upToDateInputs)) return

    const audiences = audiencesOfCertificates(placement, state, options.clock.clusterMs())
    const keys = new Map<string, KeyToShare>()
    for (const [name, { issued }] of state.certificates)
      if (issued) keys.set(name, { issued, audiences: audiences.get(name) ?? [] })
    for (const stored of machines) {
      const { id, encryptedKey } = stored.json()
      keys.set(copyNameOfMachine(stored.id), {
        issued: { fingerprint: id, storedAt: 0, encryptedKey },
        audiences: audiencesOfMachine(placement, stored.id),
      })
    }
    const receivers: SharingState['edges'] = new Map(
      edges.map(({ name, key }) => [name, { key, audiences: audiencesOfEdge(placement, name) }]),
    )
    const storeKey = gateway.storeKey()
    const operations = nextWrite({ shared, storeKey, edges: receivers, certificates: keys })
    if (operations.length === 0) this.#upToDateInputs = inputs
    else if (!(await commit(options.node, operations)))
      throw new Error('another leader has written')
  }
}
