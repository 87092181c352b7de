/**
 * The engine for the rules that all gateways share: sites, pools, address lists, limits, redirects and so on. A kind of rule is
 * data (model/rules/kind.ts), and main/rule-kinds.ts lists the kinds. Every change takes this path:
 *
 *     cli/          a command sends its changes in one call (submit.ts), reports the result, and waits for the gateways
 *     requests.ts   the route tells who writes
 *
 *   on the leader, in rule-writer.ts; a preview ends before anything is stored
 *     plan/         completes each rule, and refuses what is invalid, forbidden or too large
 *     guards/       judge whether a valid change is safe, and warn or refuse
 *     staging/      holds it for some gateways first, if a rollout is wanted
 *     store/        or else commits it to the Raft log, in one transaction with its entry in history/
 *
 *   on each host
 *     active/       reads the stored rules, picks those of this gateway, and compiles them into rows
 *                   features/rules fills nginx's memory with the rows; the compiler writes nginx's configuration
 *
 * The agent does the expensive work, once for each change. nginx reads a few rows for such a request.
 *
 * What must never happen: a client of a gateway changes a rule; one rule that cannot be read stops the others; a gateway
 * takes "I know nothing yet" for "there are no rules", and opens a site that is closed; a request passes although a step
 * has given it a status; a request sees a part of a change.
 */

import { randomUUID } from 'node:crypto'
import type { Logger } from '../lib/logger.ts'
import type { Operation } from '../machine/kv/transaction.ts'
import type { Count } from '../model/njs-types.ts'
import type {
  CommonFields,
  ImportPart,
  RuleChange,
  RuleRoom,
  RulesInNginx,
} from '../model/rules/api-types.ts'
import type { RulesSince, Workers } from '../model/rules/compiled.ts'
import type { RuleKind, RuleView } from '../model/rules/kind.ts'
import { NotServing } from '../node/node-api.ts'
import type { Cancel, Clock } from '../os/clock.ts'
import { oneAtATime } from '../os/one-at-a-time.ts'
import { finishInTurns } from '../os/turns.ts'
import {
  followChanges,
  type RecordFeed,
  type RecordNode,
  WriteFailed,
} from '../platform/records.ts'
import { ChangeJournal } from './active/change-journal.ts'
import { Groups } from './active/groups.ts'
import { RuleReader } from './active/rule-reader.ts'
import { RuleSet } from './active/rule-set.ts'
import type { RowsOfKind } from './active/versions.ts'
import type { Guard } from './guards/guard.ts'
import { REACH_GUARDS } from './guards/reach.ts'
import { URGENT_CHANGES_MAX } from './plan/room.ts'
import type { ZoneSizes } from './plan/zone-sizes.ts'
import { type Author, type RuleWrite, RuleWriter, THE_CLUSTER } from './rule-writer.ts'
import { StagedWriter } from './staging/staged-writer.ts'
import type { WritingNode } from './store/import-store.ts'
import { ImportUploads, type Progress } from './store/import-uploads.ts'
import { SlowLane } from './store/slow-lane.ts'

export interface RuleBookOptions {
  readonly kinds: readonly RuleKind[]
  readonly node: WritingNode
  /** This member's id. Missing: it applies the rules of all groups. */
  readonly gateway?: string
  /** The names of all members and edges. */
  readonly gateways?: () => readonly string[]
  readonly feed: RecordFeed
  readonly zones: Pick<ZoneSizes, 'ask' | 'smallest'>
  /** Paths of the sockets of this agent and its nginx. No rule may send visitors there. */
  readonly ownSockets?: readonly string[]
  readonly clock: Clock
  readonly logger: Logger
}

/** @param rows for nginx's memory; null: deleted */
type Listener = (kinds: ReadonlySet<string>, rows: ReadonlyMap<string, string | null>) => void

/** How often expired rules are dropped. */
const TICK_MS = 500
const CHANGES_PER_PAGE = 2_000

/** The nginx of this host, as feature.ts connects it. */
export interface LocalNginx {
  /** False while the rules of this node may be empty, or older than those that the gateway has. */
  isTrusted(): boolean
  /** Resolves when the changes so far were offered to nginx's memory. */
  filled(): Promise<unknown>
  /** Log index of the rules in nginx's memory; null: it has none, or lacks some. */
  inForce(): number | null
  setWorkers(workers: Workers): void
  countRequests(requests: number): void
}

export type HitsOf = (kind: string, id: string) => number

export class RuleBook implements RuleView {
  /** On this gateway and all members. */
  hitsOf: HitsOf = () => 0
  /** Those that no script has counted, by `KIND ID`. */
  addHits: (hits: readonly Count[]) => void = () => {}
  /** By `KIND ID`. */
  hitsOfEdges: () => Promise<ReadonlyMap<string, number>> = async () => new Map()
  silentMembers: () => readonly string[] = () => []
  /** The rate limits that have lately had no room for a new visitor. */
  crowdedLimits: () => readonly string[] = () => []
  /** The pools with a server on which this gateway's requests fail. */
  failingPools: () => readonly string[] = () => []
  inNginx: () => RulesInNginx = () => ({
    state: 'off',
    detail: 'the agent has no edge.socket, so changes reach nginx by a reload only',
  })
  nginx: LocalNginx | null = null
  /** Process ids of some workers of this host's nginx, as the compiler has last seen them. */
  workers: readonly number[] = []
  readonly groups: Groups
  readonly staged: StagedWriter
  readonly #journal = new ChangeJournal()
  readonly #options: RuleBookOptions
  readonly #rules: RuleSet
  readonly #guards: Guard[] = [...REACH_GUARDS]
  readonly #listeners = new Set<Listener>()
  #compiled = { index: 0, versions: '' }
  readonly #reading = oneAtATime()
  readonly #reader: RuleReader
  readonly #writer: RuleWriter
  readonly #slowLane: SlowLane
  readonly #uploads: ImportUploads

  constructor(options: RuleBookOptions) {
    this.#options = options
    this.#rules = new RuleSet(
      options.kinds,
      (name, exists) => this.#journal.note(name, exists),
      options.gateway ?? null,
    )
    this.groups = new Groups(this.#rules)
    const { node, zones, clock } = options
    this.#reader = new RuleReader(node, this.#rules)
    const read = () => this.current().then(() => this.#reader.head)
    this.#writer = new RuleWriter({
      node,
      rules: this.#rules,
      ownSockets: options.ownSockets ?? [],
      read,
      room: async mayWait => {
        const responses = zones.ask()
        if (mayWait) await responses
        return this.room()
      },
      clock,
      stages: () => this.staged,
      guards: this.#guards,
      gateways: options.gateways ?? (() => []),
    })
    this.staged = new StagedWriter({
      node,
      rules: this.#rules,
      read,
      inTurn: this.#writer.inTurn,
      import: (id, changes, author) => this.#writer.import(id, changes, node, author),
    })
    this.#slowLane = new SlowLane(
      (changes, conditions) => this.#writer.write(changes, conditions, node, THE_CLUSTER),
      clock,
    )
    this.#uploads = new ImportUploads(clock)
  }

  get kinds(): readonly RuleKind[] {
    return this.#options.kinds
  }

  /** Log index of the last write of rules that this node has read; 0: none. */
  get index(): number {
    return this.#compiled.index
  }

  /** Changes whenever a row does, also when a rule expires. */
  get versions(): string {
    return this.#compiled.versions
  }

  /** Log index of the rules in nginx's memory; null: it has no memory, no rules, or lacks some. */
  inForce(): number | null {
    return this.nginx?.inForce() ?? null
  }

  /** The rows of a kind on this gateway. */
  rowsOf(name: string): RowsOfKind {
    return this.#rules.rowsOfKind(name)
  }

  setWorkers(workers: Workers): void {
    if (workers.verified.length > 0) this.workers = workers.verified
    this.nginx?.setWorkers(workers)
  }

  /**
   * For the compiler. nginx's memory gets each change first, so it is never older than a generation.
   * @param cursor of the previous page
   * @returns null while this node's rules cannot be trusted
   */
  async changesSince(cursor: string | null): Promise<RulesSince | null> {
    if (!this.nginx?.isTrusted()) return null
    const page = await this.#reading(async () => {
      if (!this.#reader.isWhole) return null
      const { names, ...rest } = this.#journal.since(cursor, CHANGES_PER_PAGE)
      const rules = names.map(name => [name, this.#rules.activeRule(name)] as const)
      return { ...rest, rules, index: this.index }
    })
    if (page?.hasMore === false && page.cursor !== cursor) await this.nginx.filled()
    return page
  }

  /** Follows the changes that this node applies. */
  start(): Cancel {
    const { clock, logger } = this.#options
    const read = () =>
      this.current().catch((error: unknown) => {
        if (!(error instanceof NotServing))
          logger.warn(
            { err: error },
            "cannot read the rules from this node's data, so its nginx may not get the latest changes",
          )
        throw error
      })
    const stopFollowing = followChanges(this.#options, read)
    const stopTicking = clock.every(TICK_MS, () => {
      if (this.#rules.nextExpiryMs <= clock.wallMs()) read().catch(() => {})
      this.#writer.tick()
    })
    return () => {
      stopFollowing()
      stopTicking()
      this.#uploads.stop()
    }
  }

  /** The rules that this member's gateway applies: see gateway-view.ts. */
  get here(): RuleView {
    return this.#rules.here
  }

  /** This gateway alone applies `rule` in place of the stored one, until its agent stops. Null ends that. */
  overrule<Rule extends CommonFields>(kind: RuleKind<Rule>, id: string, rule: Rule | null): void {
    this.#reading(async () => {
      this.#rules.overrule(`${kind.name}/${id}`, rule)
      await this.#read()
    }).catch(() => {})
  }

  /** The stored rules of all groups. */
  all<Rule extends CommonFields>(kind: RuleKind<Rule>): ReadonlyMap<string, Rule> {
    return this.#rules.all(kind)
  }

  /** For the `start` of a feature. */
  addGuards(guards: readonly Guard[]): void {
    this.#guards.push(...guards)
  }

  onChange(listener: Listener): Cancel {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  /** The rules, with every change that this node has applied. */
  current(): Promise<Pick<RuleSet, 'kinds' | 'stored' | 'sortedIds' | 'faults' | 'rowsOf'>> {
    return this.#reading(() => this.#read()).then(() => this.#rules)
  }

  /** What the rules take of the smallest gateway's memory. */
  room(): RuleRoom {
    const { kinds, zones } = this.#options
    const sum = (of: (kind: RuleKind) => number) => kinds.reduce((all, kind) => all + of(kind), 0)
    const used = sum(kind => this.#rules.bytesOf(kind))
    return { rules: sum(kind => this.all(kind).size), used, ...zones.smallest() }
  }

  /** Makes all changes or none. Works on the leader only. @param conditions further operations of the transaction */
  write(
    changes: readonly RuleChange[],
    conditions: readonly Operation[] = [],
    node: RecordNode = this.#options.node,
    author: Author = THE_CLUSTER,
  ): Promise<RuleWrite> {
    this.#slowLane.giveWay()
    return this.#writer.write(changes, conditions, node, author)
  }

  /** Like `write`, for any number of changes. */
  writeAll(changes: readonly RuleChange[], node: RecordNode, author: Author): Promise<RuleWrite> {
    return changes.length > URGENT_CHANGES_MAX
      ? this.#writer.import(randomUUID(), changes, node, author)
      : this.write(changes, [], node, author)
  }

  /** What `write` would return. Nothing is written. */
  preview(changes: readonly RuleChange[], node: RecordNode, author: Author): Promise<RuleWrite> {
    return this.#writer.preview(changes, node, author)
  }

  /** Like `write`, for the cluster's own changes, of which hundreds may come at once. */
  writeBehind(change: RuleChange, condition: Operation): Promise<RuleWrite> {
    return this.#slowLane.add(change, condition)
  }

  /** Takes one part of any number of changes, and after the last makes all or none. Works on the leader only. */
  async import(
    part: ImportPart,
    node: RecordNode,
    author: Author = THE_CLUSTER,
  ): Promise<Progress> {
    const store = (changes: readonly RuleChange[]) =>
      part.preview
        ? this.#writer.preview(changes, node, author)
        : this.#writer.import(part.id, changes, node, author)
    // Nobody adds parts to the import of another token.
    const id = `${author.accessor}/${part.id}`
    const progress = await this.#uploads.add({ ...part, id }, store)
    if (progress.kind !== 'unknown') return progress
    try {
      // The previous leader may have stored it.
      const counts = await this.#writer.countsOf(part.id)
      return counts === null ? progress : { kind: 'changed', counts }
    } catch (error) {
      if (error instanceof WriteFailed) return { kind: 'failed', outcome: error.outcome }
      throw error
    }
  }

  async #read(): Promise<void> {
    const { clock, logger } = this.#options
    const { faults } = this.#rules
    const faultsBefore = faults.size
    await this.#reader.read()
    const { index } = this.#reader.head
    await finishInTurns(this.#rules.expire(clock.wallMs()))
    const { kinds, rows } = await finishInTurns(this.#rules.compile())
    if (faults.size > faultsBefore) {
      logger.warn(
        { count: faults.size },
        'invalid rules are ignored; `raft-nginx rules check` lists them',
      )
    }
    const isNewIndex = index !== this.index
    this.#compiled = { index, versions: this.#rules.versions }
    if (isNewIndex) this.#writer.expectParts()
    if (kinds.size > 0 || isNewIndex) for (const listener of this.#listeners) listener(kinds, rows)
  }
}
