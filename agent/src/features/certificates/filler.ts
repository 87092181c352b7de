/**
 * Builds the rows of nginx's zone `raft_certificates`, and sends them to nginx. On the other side,
 * njs/src/certificates/ has certificates-fill.ts, which stores them, and rows.ts, which reads them
 * and lists their kinds.
 */
import { randomUUID } from 'node:crypto'
import type { CertificatesRequest } from '../../model/njs-types.ts'
import type { Clock } from '../../os/clock.ts'
import type { StoreKey } from '../../platform/key-file.ts'
import { FillRefused, MemoryFiller, type Send, splitUpdates } from '../../platform/nginx-memory.ts'
import { chooseByHost } from './choice.ts'
import { accountOf, type Issued, issuedIn, type State } from './store.ts'

/**
 * Rows by name. A row is null if this host cannot decrypt it; nginx then keeps what it has, or uses
 * its compiled table.
 */
export type NginxRows = ReadonlyMap<string, string | null>

const TIMEOUT_MS = 2_000
/**
 * A batch stays far below the size at which nginx would write a body, and so private keys, to a
 * temporary file.
 */
const ROWS_PER_BATCH = 100
const OTHER_WATERMARK = 409

export class CertificateFiller {
  readonly #filler: MemoryFiller<CertificatesRequest>
  #wanted: NginxRows = new Map()
  #isCurrent = false
  /** The rows that nginx holds if it still has `#watermark`, or null if they are unknown. */
  #sent: NginxRows | null = null
  #watermark = ''

  constructor(socket: string, clock: Clock) {
    const round = (send: Send<CertificatesRequest>) => this.#round(send).then(() => null)
    const path = '/certificates'
    this.#filler = new MemoryFiller({ socket, path, timeoutMs: TIMEOUT_MS, clock, round })
  }

  /**
   * @param isCurrent whether this node is in contact with the leader
   * @throws Error for the operator
   */
  async fill(rows: NginxRows, isCurrent: boolean): Promise<void> {
    this.#wanted = rows
    this.#isCurrent = isCurrent
    const problem = await this.#filler.fill()
    if (problem !== null) throw new Error(problem)
  }

  stop(): void {
    this.#filler.stop()
  }

  async #round(send: Send<CertificatesRequest>): Promise<void> {
    const rows = this.#wanted
    const sent = this.#sent
    const isCurrent = this.#isCurrent
    // A round that the filler repeats by itself says nothing about the leader.
    this.#isCurrent = false
    this.#sent = null
    const sendChanges = async (old: NginxRows): Promise<void> => {
      const stamp = this.#watermark
      for (const request of requestsFor(rows, old, isCurrent)) await send({ ...request, stamp })
    }
    const copyAll = async (): Promise<void> => {
      this.#watermark = randomUUID()
      await send({ begins: true, stamp: this.#watermark })
      await sendChanges(new Map())
    }
    if (sent === null) await copyAll()
    else {
      await sendChanges(sent).catch((error: unknown) => {
        if (error instanceof FillRefused && error.status === OTHER_WATERMARK) return copyAll()
        throw error
      })
    }
    this.#sent = rows
  }
}

function requestsFor(
  rows: NginxRows,
  sent: NginxRows,
  isCurrent: boolean,
): Omit<CertificatesRequest, 'stamp'>[] {
  if (rows === sent) return [{ isCurrent }]
  const changed = [...rows].flatMap(([name, text]) =>
    text === null || sent.get(name) === text ? [] : [[name, text] as const],
  )
  const batches = changed.length === 0 ? [] : splitUpdates(changed, ROWS_PER_BATCH)
  // Deleting comes last, so that no name is without a certificate in between.
  return [...batches.map(set => ({ set })), { keep: [...rows.keys()], isCurrent }]
}

/** @param isComplete whether `state` is known to be recent, so that nginx may ignore its compiled table from now on */
export function nginxRows(
  state: State,
  key: StoreKey | null,
  now: number,
  isComplete: boolean,
): NginxRows {
  const rows = new Map<string, string | null>()
  const all = issuedIn(state)
  for (const each of all) rows.set(`pair ${each.name}`, key && pairRow(each, key))
  for (const [host, { name }] of chooseByHost(all, now)) rows.set(`host ${host}`, name)
  for (const [token, value] of httpChallenges(state)) rows.set(`token ${token}`, value)
  if (state.authorities.size > 0) rows.set('account', accountOf(state))
  // `#complete` is added last, because rows are sent in this order.
  return rows.set('#complete', isComplete ? '1' : null)
}

function pairRow({ chain, encryptedKey }: Issued, key: StoreKey): string | null {
  try {
    return `${chain}|${key.decrypt(encryptedKey)}`
  } catch {
    return null
  }
}

export function httpChallenges({ certificates, trials }: State): Map<string, string> {
  const orders = [...[...certificates.values()].map(({ order }) => order), ...trials.values()]
  const all = orders.flatMap(order => order?.challenges ?? [])
  return new Map(all.filter(({ type }) => type === 'http-01').map(({ at, value }) => [at, value]))
}
