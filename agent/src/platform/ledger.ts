/**
 * The ledger: what every cluster has to remember about who may do what, also one whose engine has no records. It is
 * part of Raft's configuration, so each change writes all of it: it is for rare changes, and holds no secret.
 *
 *     const old = ledger.get('join/ab12')                                      // any member, as far as it has applied
 *     const isWritten = await ledger.change([{ name: 'join/ab12', value, ifValue: old }])       // the leader
 *
 * `node.changeMembership({ …, ledger: edits })` changes members and lines in one entry. Names and values are stored data.
 */

import type { Cancel } from '../lib/os/clock.ts'
import { waitFor } from '../lib/os/wait.ts'
import { LEDGER_CONFLICT, type LedgerEdit, type LedgerLines, NO_LINES } from '../raft/ledger.ts'
import type { ChangeOutcome, NodeApi } from '../store/api/node-api.ts'
import { WriteFailed } from './records.ts'

type LedgerNode = Pick<NodeApi<never, unknown>, 'status' | 'changeMembership'>
type Subscribe = (listener: () => void) => Cancel

/** One change of the configuration is under way at a time; the others wait this long. */
const PENDING_MS = 5_000
const RETRY_MS = 20

/** Nothing was written. The message is for the operator. */
export class LedgerRefused extends Error {
  override readonly name = 'LedgerRefused'
}

export class Ledger {
  readonly #node: LedgerNode
  readonly #subscribe: Subscribe

  /** @param subscribe calls its listener after each change of the configuration */
  constructor(node: LedgerNode, subscribe: Subscribe = () => () => {}) {
    this.#node = node
    this.#subscribe = subscribe
  }

  get(name: string): string | null {
    return this.#lines().get(name) ?? null
  }

  /** The lines whose names begin with `prefix`, in order, by the rest of their name. */
  list(prefix: string): Map<string, string> {
    const found = [...this.#lines()].filter(([name]) => name.startsWith(prefix))
    return new Map(found.map(([name, value]) => [name.slice(prefix.length), value]))
  }

  /** Calls `listener` soon after this node has applied a change of the ledger or of the members. */
  onChange(listener: () => void): Cancel {
    return this.#subscribe(listener)
  }

  /**
   * Makes all edits or none. Works on the leader only.
   * @returns false if an `ifValue` did not hold
   * @throws WriteFailed | LedgerRefused
   */
  async change(edits: readonly LedgerEdit[]): Promise<boolean> {
    const read = (): Promise<ChangeOutcome> =>
      this.#node.changeMembership({ kind: 'ledger', ledger: edits })
    const waitMs = ({ kind }: ChangeOutcome): number => (kind === 'change-pending' ? PENDING_MS : 0)
    const outcome = await waitFor({ first: await read(), read, waitMs, pollMs: RETRY_MS })
    if (outcome.kind === 'applied' || outcome.kind === 'unchanged') return true
    if (outcome.kind === 'change-pending') throw new WriteFailed({ kind: 'overloaded' })
    if (outcome.kind !== 'refused') throw new WriteFailed(outcome)
    if (outcome.why === LEDGER_CONFLICT) return false
    throw new LedgerRefused(outcome.why)
  }

  #lines(): LedgerLines {
    return this.#node.status().ledger ?? NO_LINES
  }
}
