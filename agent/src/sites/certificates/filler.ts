/**
 * Copies the certificates into nginx's shared memory zone `raft_certificates`, so that nginx serves
 * a new certificate without a reload. `local-gateway.ts` calls it. The zone holds these rows, each
 * a name with a text:
 *
 *     pair NAME     the chain and the private key of a certificate
 *     host HOST     the name of the certificate for a host name
 *     token TOKEN   the response to an HTTP-01 challenge
 *     account       the thumbprint of the ACME account key
 *     #complete     says that the rows are complete
 *
 * In njs/src/certificates/, certificates-fill.ts stores the rows, and rows.ts reads them.
 */

import { randomUUID } from 'node:crypto'
import type { Clock } from '../../lib/os/clock.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import type { StoreKey } from '../../platform/key-file.ts'
import { FillRefused, MemoryFiller, type Send, splitUpdates } from '../../platform/nginx-memory.ts'
import type { CertificatesRequest } from '../../types/njs-types.ts'
import { bestCertificateByHost } from './choice.ts'
import { accountThumbprintOf, issuedCertificates, type State } from './store.ts'

/**
 * Rows by name. A row is null if its text is not available, as when this host cannot decrypt a
 * private key. nginx then keeps the row that it has, or uses the compiler's files.
 */
export type NginxRows = ReadonlyMap<string, string | null>

const TIMEOUT_MS = 2_000
/**
 * The number of rows per request. nginx writes a large request body to a temporary file, and these
 * bodies hold private keys. So each request is kept small enough for nginx to hold it in memory.
 */
const ROWS_PER_BATCH = 100
/** nginx responds with this status if its zone lacks the last full copy, as after a restart. */
const WATERMARK_MISMATCH = 409

export class CertificateFiller {
  /** Runs one call of `#sendRows` (a "round") at a time, and repeats a failed round. */
  readonly #memoryFiller: MemoryFiller<CertificatesRequest>
  #wantedRows: NginxRows = new Map()
  #hasLeaderContact = false
  /** The rows that were last sent to nginx, or null if the content of nginx's zone is unknown. */
  #sent: NginxRows | null = null
  /**
   * A random id that each full copy writes into the zone. Later requests carry this id as `stamp`,
   * and nginx refuses them if its zone has another id.
   */
  #watermark = ''

  constructor(socket: string, clock: Clock) {
    const round = (send: Send<CertificatesRequest>) => this.#sendRows(send).then(() => null)
    const path = '/certificates'
    this.#memoryFiller = new MemoryFiller({ socket, path, timeoutMs: TIMEOUT_MS, clock, round })
  }

  /**
   * Makes nginx's zone hold these rows.
   * @param hasLeaderContact whether this node is in contact with the leader. Without that contact
   * the zone may lack new ACME challenges, so nginx computes their responses itself
   * @throws Error for the operator
   */
  async fill(rows: NginxRows, hasLeaderContact: boolean): Promise<void> {
    this.#wantedRows = rows
    this.#hasLeaderContact = hasLeaderContact
    const problem = await this.#memoryFiller.fill()
    if (problem !== null) throw new Error(problem)
  }

  stop(): void {
    this.#memoryFiller.stop()
  }

  /** Sends nginx the changed rows, or all rows if the content of its zone is unknown. */
  async #sendRows(send: Send<CertificatesRequest>): Promise<void> {
    const rows = this.#wantedRows
    const sent = this.#sent
    const hasLeaderContact = this.#hasLeaderContact
    // `MemoryFiller` may repeat this method later, without a new call of `fill`. By then the node
    // may have lost contact with the leader, so the flag is used only once.
    this.#hasLeaderContact = false
    this.#sent = null

    const sendChanges = async (old: NginxRows): Promise<void> => {
      const stamp = this.#watermark
      for (const request of requestsFor(rows, old, hasLeaderContact))
        await send({ ...request, stamp })
    }
    const copyAll = async (): Promise<void> => {
      this.#watermark = randomUUID()
      // `begins` starts a full copy: nginx stores the new watermark.
      await send({ begins: true, stamp: this.#watermark })
      await sendChanges(new Map())
    }

    if (sent === null) await copyAll()
    else {
      await sendChanges(sent).catch((error: unknown) => {
        if (error instanceof FillRefused && error.status === WATERMARK_MISMATCH) return copyAll()
        throw error
      })
    }
    this.#sent = rows
  }
}

/** Returns the requests that change the zone from the rows `sent` to `rows`. */
function requestsFor(
  rows: NginxRows,
  sent: NginxRows,
  hasLeaderContact: boolean,
): Omit<CertificatesRequest, 'stamp'>[] {
  // `isCurrent` tells nginx whether this node is in contact with the leader.
  if (rows === sent) return [{ isCurrent: hasLeaderContact }]

  const changed = [...rows].flatMap(([name, text]) =>
    text === null || sent.get(name) === text ? [] : [[name, text] as const],
  )
  const batches = changed.length === 0 ? [] : splitUpdates(changed, ROWS_PER_BATCH)
  // The last request deletes all rows that are not in `keep`. It comes last, so that no name is
  // without a certificate in between.
  return [...batches.map(set => ({ set })), { keep: [...rows.keys()], isCurrent: hasLeaderContact }]
}

/**
 * Builds all rows of the zone from the stored certificates.
 * @param decryptionKey decrypts the private keys; null if this host lacks it
 * @param isComplete whether `state` is known to be up to date, so that nginx may stop using the
 * certificates in the compiler's files
 */
export function nginxRows(
  state: State,
  decryptionKey: StoreKey | null,
  now: number,
  isComplete: boolean,
): NginxRows {
  const rows = new Map<string, string | null>()
  const all = issuedCertificates(state)
  for (const { name, chain, encryptedKey } of all) {
    const key = decryptionKey && parsedOrNull(() => decryptionKey.decrypt(encryptedKey))
    rows.set(`pair ${name}`, key && `${chain}|${key}`)
  }
  for (const [host, { name }] of bestCertificateByHost(all, now)) rows.set(`host ${host}`, name)
  for (const [token, value] of httpChallenges(state)) rows.set(`token ${token}`, value)
  // `authorities` are the ACME CAs that the cluster uses.
  if (state.authorities.size > 0) rows.set('account', accountThumbprintOf(state))
  // `#complete` is added last, because rows are sent in this order.
  return rows.set('#complete', isComplete ? '1' : null)
}

/** Returns the responses to the open HTTP-01 challenges, by token. */
export function httpChallenges({ certificates, trials }: State): Map<string, string> {
  // Trials are the test orders of `cert add --trial`. They have challenges too.
  const orders = [...[...certificates.values()].map(({ order }) => order), ...trials.values()]
  const all = orders.flatMap(order => order?.challenges ?? [])
  return new Map(
    all.filter(({ type }) => type === 'http-01').map(({ at: token, value }) => [token, value]),
  )
}
