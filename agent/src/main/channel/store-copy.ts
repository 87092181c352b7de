/** What the site manager knows of the store without asking, from the prefaces that copy-sender.ts makes. */

import { bufferOf } from '../../lib/os/buffers.ts'
import type { Cancel } from '../../lib/os/clock.ts'
import { clusterClock } from '../../lib/os/cluster-clock.ts'
import { assert } from '../../lib/pure/assert.ts'
import type { Edge } from '../../server/edges/roster/roster.ts'
import type { KvAnswer, KvQuery } from '../../store/api/kv/query.ts'
import { type NodeStatus, NotServing } from '../../store/api/node-api.ts'
import type { StoreCopy } from './protocol.ts'

export class CopyOfStore {
  readonly edges = new Map<string, Edge>()
  readonly #listeners = new Set<() => void>()
  #last: StoreCopy | null = null
  #receivedAt = 0
  #ledger: NodeStatus['ledger']
  #tokens: KvAnswer | null = null

  get last(): StoreCopy {
    assert(this.#last !== null, 'the store has sent the first message')
    return this.#last
  }

  receive(copy: StoreCopy): void {
    const before = this.#last
    this.#last = copy
    this.#receivedAt = performance.now()
    clusterClock.adopt(copy.clock)
    if ('ledger' in copy) this.#ledger = copy.ledger
    if (copy.tokens !== undefined) this.#tokens = copy.tokens
    if (copy.roster?.isWhole) this.edges.clear()
    for (const [name, edge] of copy.roster?.edges ?? []) {
      if (edge === null) this.edges.delete(name)
      else this.edges.set(name, edge)
    }
    if (copy.reservedKeysVersion === before?.reservedKeysVersion) return
    for (const listener of this.#listeners) listener()
  }

  /** Calls `listener` whenever a record may have changed. */
  onRecords(listener: () => void): Cancel {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  /** Its times go on while the store sends nothing. */
  status(): NodeStatus {
    const { status } = this.last
    const ageMs = Math.round(performance.now() - this.#receivedAt)
    return {
      ...status,
      ledger: this.#ledger,
      uptimeMs: status.uptimeMs + ageMs,
      stalenessMs: status.stalenessMs === null ? null : status.stalenessMs + ageMs,
    }
  }

  /** Answers the queries with which `Acl` reads tokens. @throws NotServing */
  queryTokens(query: KvQuery): KvAnswer {
    const all = this.#tokens
    if (all?.kind !== 'rows') throw new NotServing('this node cannot read its tokens yet')
    assert(query.kind === 'rows', 'tokens are read by their prefix')
    const prefix = bufferOf(query.scope.bytes)
    const rows = all.rows?.filter(({ key }) => prefix.equals(key.subarray(0, prefix.length)))
    return { ...all, rows: rows ?? null }
  }
}
