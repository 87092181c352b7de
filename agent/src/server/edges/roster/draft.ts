/** Changes of the roster that are planned for one log entry. It shows the roster as it will be after them. */

import type { LedgerEdit } from '../../../raft/ledger.ts'
import type { Operation } from '../../../store/api/kv/transaction.ts'
import type { Labels } from '../../../types/rules/groups.ts'
import type { Edge, Roster } from './roster.ts'

/** Nothing was changed. The message is for the operator. */
export class EdgesRefused extends Error {
  override readonly name = 'EdgesRefused'
}

export interface DraftOptions {
  readonly roster: Pick<Roster, 'get' | 'size'>
  readonly isMember: (name: string) => boolean
  readonly edgesMax: number
  /** False if the engine stores no rules. */
  readonly takesLabels: boolean
}

export class RosterDraft {
  /** null: removed */
  readonly edges = new Map<string, Edge | null>()
  /** Of the added edges. */
  readonly labels = new Map<string, Labels | undefined>()
  /** More for the same log entry: `operations` with the key-value engine, `edits` with any other. */
  readonly operations: Operation[] = []
  readonly edits: LedgerEdit[] = []
  readonly #options: DraftOptions
  #growth = 0

  constructor(options: DraftOptions) {
    this.#options = options
  }

  get(name: string): Edge | null {
    return this.edges.has(name) ? (this.edges.get(name) ?? null) : this.#options.roster.get(name)
  }

  /** Members and edges share their names, since labels and `remove` go by the name alone. */
  holderOf(name: string): 'a member' | 'an edge' | null {
    if (this.#options.isMember(name)) return 'a member'
    return this.get(name) === null ? null : 'an edge'
  }

  /** Whether `add` would take one more. @throws EdgesRefused */
  check(name: string, labels: Labels | undefined): void {
    const { roster, edgesMax, takesLabels } = this.#options
    const holder = this.holderOf(name)
    if (holder !== null) {
      throw new EdgesRefused(
        `${name} is the name of ${holder}: choose another name. If this host replaces ${name}, first run on a voter: raft-nginx remove ${name}`,
      )
    }
    if (labels !== undefined && !takesLabels)
      throw new EdgesRefused(
        'edges can have labels only in a cluster that stores rules, and this cluster does not: leave out --label',
      )
    if (roster.size + this.#growth >= edgesMax) {
      throw new EdgesRefused(
        `the cluster has ${edgesMax} edges, which is the limit of its engine. Remove an unused edge first: "raft-nginx edges" shows which edges are off`,
      )
    }
  }

  /** @param labels replace those that the name had @throws EdgesRefused */
  add(edge: Edge, labels: Labels | undefined): void {
    this.check(edge.name, labels)
    this.edges.set(edge.name, edge)
    this.labels.set(edge.name, labels)
    this.#growth++
  }

  /** @returns the removed edge; null if there is none */
  remove(name: string): Edge | null {
    const edge = this.get(name)
    if (edge === null) return null
    this.edges.set(name, null)
    this.labels.delete(name)
    this.#growth--
    return edge
  }
}
