/**
 * The leader's writes of the roster (`roster.ts`).
 *
 *     raft-nginx join         ─► cluster/join/edge-admission.ts ─┬─► change ─► one log entry: roster, labels, history
 *     POST, DELETE /v1/edges  ─► cluster/edges/routes.ts ─────────────┘
 *
 * What must never happen: an edge exists without its labels, or gets those of an earlier holder of its name; a name passes to
 * another key without a removal.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Calls } from '../../../lib/children/calls.ts'
import type { Clock } from '../../../lib/os/clock.ts'
import { oneAtATime } from '../../../lib/os/one-at-a-time.ts'
import { recordChange } from '../../../platform/history/record.ts'
import { type Ledger, LedgerRefused } from '../../../platform/ledger.ts'
import type { SiteManagerOffers } from '../../../platform/offers.ts'
import {
  catchUp,
  commit,
  type RecordNode,
  type RecordReader,
  Records,
  WriteFailed,
} from '../../../platform/records.ts'
import type { NodeApi } from '../../../store/api/node-api.ts'
import type { ChangedObject, Origin } from '../../../types/changes.ts'
import { GATEWAY_KIND, type Labels } from '../../../types/rules/groups.ts'
import type { KnownVoters } from './api-types.ts'
import { EdgesRefused, RosterDraft } from './draft.ts'
import { EDGES_IN_LEDGER_MAX, EDGES_MAX, type Edge, type Roster } from './roster.ts'

/** More labels in one write would wait for an import of rules. */
export const EDGES_PER_ENTRY_MAX = 50

const ATTEMPTS = 5
/** Voters make their feed key when the cluster gets its first edge or token for edges. */
const FEED_KEYS_MS = 3_000
const POLL_MS = 50

/** The key tells an edge from a later holder of its name. */
type LevelReport = Required<Pick<Edge, 'name' | 'key' | 'level'>>

interface Options {
  readonly node: RecordNode & Pick<NodeApi<never, unknown>, 'status'>
  readonly ledger: Ledger
  readonly roster: Roster
  readonly clock: Pick<Clock, 'now'>
  readonly engine: { readonly kind: 'keys' | 'other' }
  readonly siteManager: Calls<SiteManagerOffers>
}

export class EdgeRegistry {
  readonly roster: Roster
  readonly #options: Options
  /** False with an engine without keys: the roster is then in the ledger, and there are no labels. */
  readonly #hasKeys: boolean
  readonly #inTurn = oneAtATime()

  constructor(options: Options) {
    this.#options = options
    this.roster = options.roster
    this.#hasKeys = options.engine.kind === 'keys'
  }

  async labelsOf(names: readonly string[]): Promise<Map<string, Labels>> {
    return this.#hasKeys ? readLabels(this.#options, names) : new Map()
  }

  /**
   * Makes the changes that `plan` puts into the draft, all or none. Works on the leader only.
   * @param plan sees every acknowledged write. It is called again if another change has come first
   * @throws EdgesRefused | WriteFailed | SiteManagerAway
   */
  change<Result>(origin: Origin, plan: (draft: RosterDraft) => Result): Promise<Result> {
    const { node } = this.#options
    return this.#inTurn(async () => {
      for (let attempt = 0; attempt < ATTEMPTS; attempt++) {
        await catchUp(node)
        const draft = this.draft()
        const result = plan(draft)
        if (draft.edges.size === 0) return result
        if (await this.#write(draft, origin)) return result
      }
      throw new WriteFailed({ kind: 'overloaded' })
    })
  }

  /**
   * Stores the feature levels that edges have reported, without an entry in the history. Works on the leader only.
   * @throws WriteFailed
   */
  async recordLevels(reports: readonly LevelReport[]): Promise<void> {
    for (let at = 0; at < reports.length; at += EDGES_PER_ENTRY_MAX)
      await this.#inTurn(() => this.#writeLevels(reports.slice(at, at + EDGES_PER_ENTRY_MAX)))
  }

  /** From what this node has applied. Only a draft of `change` is written. */
  draft(): RosterDraft {
    const { node } = this.#options
    const { members } = node.status()
    return new RosterDraft({
      roster: this.roster,
      isMember: name => members.some(({ id }) => id === name),
      edgesMax: this.#hasKeys ? EDGES_MAX : EDGES_IN_LEDGER_MAX,
      takesLabels: this.#hasKeys,
    })
  }

  /** Call it before a change of several log entries, so that it does not end halfway. @throws SiteManagerAway */
  async checkSiteManagerFor(draft: RosterDraft): Promise<void> {
    const stored = await this.labelsOf([...draft.edges.keys()])
    if (hasLabels(draft, stored)) await this.#options.siteManager.call('labelsOf', [])
  }

  /** The voters that a new edge believes. Waits a moment for those that run and have not recorded their key yet. */
  async knownVoters(): Promise<KnownVoters> {
    const { node, clock } = this.#options
    for (const deadline = clock.now() + FEED_KEYS_MS; ; await sleep(POLL_MS)) {
      const feeds = this.roster.voters()
      const { id: own, members, links } = node.status()
      const runs = (id: string) => id === own || links.some(it => it.peer === id && it.connected)
      const isAwaited = members.some(
        ({ id, role }) => role === 'voter' && runs(id) && feeds.every(({ name }) => name !== id),
      )
      if (!isAwaited || clock.now() >= deadline)
        return feeds.map(({ name, address, key }) => ({ id: name, address, key }))
    }
  }

  /** @returns false if another change has come first */
  async #write(draft: RosterDraft, origin: Origin): Promise<boolean> {
    const { node, ledger, siteManager } = this.#options
    if (!this.#hasKeys) {
      return ledger.change([...this.roster.editsFor(draft.edges), ...draft.edits]).catch(error => {
        throw error instanceof LedgerRefused ? new EdgesRefused(error.message) : error
      })
    }
    const names = [...draft.edges.keys()]
    const stored = await this.labelsOf(names)
    const operations = [...this.roster.operationsFor(draft.edges), ...draft.operations]
    // As changes of rules, a rollback would take the labels from every edge that has joined since.
    const history = {
      origin,
      objects: names.map(name => this.#objectOf(draft, name, stored.get(name))),
    }
    const labels = new Map(names.map(name => [name, draft.labels.get(name)]))
    if (!hasLabels(draft, stored)) return (await recordChange(node, history, operations)) !== null

    const written = await siteManager.call('writeLabels', { labels, operations, history })
    if (typeof written === 'boolean') return written
    throw new EdgesRefused(`the labels cannot be stored: ${written.refused}`)
  }

  async #writeLevels(reports: readonly LevelReport[]): Promise<void> {
    const { node, ledger } = this.#options
    await catchUp(node)
    const changes = new Map<string, Edge>()
    for (const { name, key, level } of reports) {
      const edge = this.roster.get(name)
      if (edge?.key === key) changes.set(name, { ...edge, level })
    }
    if (changes.size === 0) return
    const isWritten = await (this.#hasKeys
      ? commit(node, this.roster.operationsFor(changes))
      : ledger.change(this.roster.editsFor(changes)))
    if (!isWritten) throw new WriteFailed({ kind: 'overloaded' })
  }

  #objectOf(draft: RosterDraft, name: string, stored: Labels | undefined): ChangedObject {
    const stateOf = (edge: Edge | null, labels: Labels = {}) =>
      edge && { key: edge.key, ...(edge.address && { address: edge.address }), labels }
    return {
      kind: 'edge',
      id: name,
      before: stateOf(this.roster.get(name), stored),
      after: stateOf(draft.get(name), draft.labels.get(name)),
    }
  }
}

/** Whether the draft's edges get or lose labels. Only the site manager can then write the draft. */
function hasLabels(draft: RosterDraft, stored: ReadonlyMap<string, Labels>): boolean {
  return stored.size > 0 || [...draft.labels.values()].some(labels => labels !== undefined)
}

// The labels of members and edges, such as `region=eu`. The site manager stores them as rules of the kind `gateway`, and only it
// writes rules. A host that has no labels and gets none can come and go while the site manager is away.

/** The site manager's records (changes/store/). While an import has `parts`, some of its rules have no record of their own. */
const LABELS = new Records<{ readonly labels: Labels }>(`rules/${GATEWAY_KIND}/`)
const IMPORT = new Records<{ readonly parts: number }>('rules-import')

const NAMES_PER_QUERY = 100

/**
 * Returns the labels of those names that have some, from what this node has applied.
 * @throws SiteManagerAway only in the seconds after a large import
 */
async function readLabels(
  {
    node,
    siteManager,
  }: { readonly node: RecordReader; readonly siteManager: Calls<SiteManagerOffers> },
  names: readonly string[],
): Promise<Map<string, Labels>> {
  if ((await IMPORT.get(node))?.json().parts) return siteManager.call('labelsOf', names)
  const found = new Map<string, Labels>()
  for (let at = 0; at < names.length; at += NAMES_PER_QUERY) {
    for (const [name, record] of await LABELS.getMany(node, names.slice(at, at + NAMES_PER_QUERY)))
      if (record !== null) found.set(name, record.json().labels)
  }
  return found
}
