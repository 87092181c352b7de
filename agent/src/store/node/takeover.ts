/** The node's part of a takeover: see `raft/takeover.ts`, and `cluster/two-hosts` for the checks before it. */

import { assert } from '../../lib/pure/assert.ts'
import { FLOOR_LEVEL } from '../../lib/pure/releases.ts'
import { decodeConfiguration, encodeConfiguration } from '../../raft/codec.ts'
import { type Configuration, type MembershipChange, planChange } from '../../raft/configuration.ts'
import type { LedgerEdit } from '../../raft/ledger.ts'
import { asLogIndex, type LogPosition, type NodeId } from '../../raft/types.ts'
import { type LogStore, termAt } from '../log/log-store.ts'
import type { KeyKeeper } from './key-keeper.ts'
import type { CoreHandle } from './node-options.ts'

const READ_BYTES_MAX = 1024 * 1024

/** What a node without a leader has in its log. */
export interface Remains {
  /** the active configuration, and those of later entries, in order */
  readonly configurations: readonly Configuration[]
  /** commands that are not known to be committed */
  readonly undecided: number
  readonly last: LogPosition
  /** Whether a member that has applied this entry has applied nothing but entries of this log. */
  includes(position: LogPosition): boolean
}

export class Takeover {
  /** While true, the node ignores all messages of Raft: it helps no leader, and stops being one. */
  isFenced = false
  readonly #self: NodeId
  readonly #log: LogStore
  readonly #core: CoreHandle
  readonly #keys: KeyKeeper | null

  constructor(self: NodeId, log: LogStore, core: CoreHandle, keys: KeyKeeper | null) {
    this.#self = self
    this.#log = log
    this.#core = core
    this.#keys = keys
  }

  async remains(): Promise<Remains> {
    const { configuration, applied, commit } = this.#core.state()
    const log = this.#log.state()
    const configurations = [configuration]
    let undecided = 0
    for (let next = applied + 1; next <= log.last.index;) {
      const entries = await this.#log.read(asLogIndex(next), log.last.index, READ_BYTES_MAX)
      for (const { kind, index, payload } of entries) {
        if (kind === 'configuration') configurations.push(decodeConfiguration(payload))
        if (kind === 'command' && index > commit) undecided++
      }
      next += entries.length
    }
    const includes = ({ index, term }: LogPosition) =>
      index < log.base.index ? term <= log.base.term : termAt(log, index) === term
    return { configurations, undecided, last: log.last, includes }
  }

  /**
   * Removes members as the leader would, with their keys, and edits the ledger in the same entry. The node ignores it if it
   * has found a leader or new entries since `remains`.
   * @param removed includes all other voters. The members that stay must be able to read `FLOOR_LEVEL`
   */
  begin(remains: Remains, removed: readonly NodeId[], ledger: readonly LedgerEdit[]): void {
    const newest = remains.configurations.at(-1)
    assert(newest !== undefined, 'a node has a configuration')
    const members = newest.members.map(member =>
      member.id === this.#self ? { ...member, role: 'voter' as const } : member,
    )
    let next: Configuration = { ...newest, members, outgoing: [] }
    for (const id of removed) next = this.#changed(next, { kind: 'remove', id })
    next = { ...next, featureLevel: Math.max(next.featureLevel, FLOOR_LEVEL) }
    const configuration = encodeConfiguration(this.#changed(next, { kind: 'ledger', ledger }))
    this.#core.post({ kind: 'take-over', after: remains.last, configuration })
  }

  /** @throws Error if the ledger is full */
  #changed(before: Configuration, wanted: MembershipChange): Configuration {
    const change = this.#keys?.complete(before, wanted) ?? wanted
    const plan = typeof change === 'string' ? null : planChange(before, change)
    if (plan === null || plan.kind === 'refused') throw new Error(plan?.why ?? String(change))
    return plan.kind === 'same' ? before : plan.configuration
  }
}
