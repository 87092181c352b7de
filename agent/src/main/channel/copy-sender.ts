/** Makes the prefaces with which the store keeps the copy of one process of the site manager up to date. store-copy.ts receives them. */

import type { Cancel } from '../../lib/os/clock.ts'
import { clusterClock } from '../../lib/os/cluster-clock.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { cachedUntilChange } from '../../platform/records.ts'
import type { Agent } from '../../server/feature.ts'
import type { Store } from '../../server/site-manager/interface.ts'
import type { KvAnswer, KvQuery } from '../../store/api/kv/query.ts'
import type { StoreCopy } from './protocol.ts'

/** All records of access/tokens/acl.ts. */
const TOKEN_RECORDS: KvQuery = {
  kind: 'rows',
  scope: { kind: 'prefix', bytes: Buffer.from('\0acl/') },
}

type CopiedAgent = Pick<Agent, 'node' | 'engine' | 'roster' | 'tree'> &
  Pick<Store, 'memoryReadsState'>

export class CopySender {
  readonly stop: Cancel
  readonly #agent: CopiedAgent
  /** The records of the tokens, and a text that differs after each change of them. @throws like `query` */
  readonly #tokens: () => { readonly records: KvAnswer | null; readonly version: string }
  #sent: { ledger: unknown; term: number; tokens: string } | null = null
  #epoch = 0
  /** Null: the next copy has the whole roster. */
  #changedEdges: Set<string> | null = null

  constructor(agent: CopiedAgent) {
    const { engine, roster } = agent
    this.#agent = agent
    this.#tokens =
      engine.kind === 'keys'
        ? cachedUntilChange(engine.changes, () => {
            const records = engine.stateMachine.query(TOKEN_RECORDS) as KvAnswer
            return { records, version: versionOf(records) }
          })
        : () => ({ records: null, version: '' })
    this.stop = roster.onChange(names => {
      if (names === null) this.#changedEdges = null
      for (const name of names ?? []) this.#changedEdges?.add(name)
    })
  }

  /** Whether the term and the tokens are still those of the copy with this epoch. */
  isCurrent(epoch: number): boolean {
    const { term } = this.#agent.node.status()
    const { version } = this.#readTokens()
    return epoch === this.#epoch && term === this.#sent?.term && version === this.#sent.tokens
  }

  next(): StoreCopy {
    const { node, engine, tree } = this.#agent
    const current = node.status()
    // These are getters, which a clone leaves out.
    const { ledger, links, snapshots } = current
    const chain = parsedOrNull(() => current.chain) ?? { index: current.appliedIndex, hash: '' }
    const status = { ...current, ledger: undefined, links, snapshots, chain }
    const { records, version } = this.#readTokens()
    const before = this.#sent
    this.#sent = { ledger, term: status.term, tokens: version }
    if (status.term !== before?.term || version !== before.tokens) this.#epoch++
    const feed = engine.kind === 'keys' ? engine.changes : null
    const roster = parsedOrNull(() => this.#rosterChanges())
    return {
      epoch: this.#epoch,
      status,
      reservedKeysVersion: feed?.reservedKeysVersion ?? 0,
      logTimeMs: feed?.logTimeMs ?? 0,
      clock: clusterClock.share(),
      children: tree.children(),
      memoryReadsState: this.#agent.memoryReadsState(),
      ...(ledger !== before?.ledger && { ledger }),
      ...(version !== before?.tokens && { tokens: records }),
      ...(roster && { roster }),
    }
  }

  /** They cannot be read while a snapshot replaces the data. */
  #readTokens(): { readonly records: KvAnswer | null; readonly version: string } {
    return parsedOrNull(this.#tokens) ?? { records: null, version: 'unreadable' }
  }

  /** @throws while the roster cannot be read; the changes are then sent later */
  #rosterChanges(): StoreCopy['roster'] {
    const { roster } = this.#agent
    const names = this.#changedEdges
    if (names?.size === 0) return undefined
    const edges = new Map(
      names === null ? roster.all() : [...names].map(name => [name, roster.get(name)]),
    )
    this.#changedEdges = new Set()
    return { isWhole: names === null, edges }
  }
}

/** A deletion lowers the number of records, and any other change raises the highest index. */
function versionOf(records: KvAnswer): string {
  const rows = (records.kind === 'rows' && records.rows) || []
  return `${rows.length} ${rows.reduce((highest, row) => Math.max(highest, row.modifyIndex), 0)}`
}
