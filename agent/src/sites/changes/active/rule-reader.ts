/**
 * Keeps an agent's `RuleSet` up to date with the rules in this node's store. `RuleBook` calls
 * `read` whenever the store has changed. A read ends only between two writes, so that no gateway
 * applies half of a write.
 *
 * The head is a record whose version rises with each write. The journal lists the names of the
 * rules that each recent version has changed (store/storage.ts). A large import is first stored
 * packed, in a few large parts, and is later unpacked into one record per rule
 * (store/stored-import.ts).
 *
 * A query waits for the store's process, so one ban takes only two in a row. On an edge a query
 * does not leave the thread, so long reads call `nextTurn` to let other work run.
 */
import { setImmediate as nextTurn } from 'node:timers/promises'
import { forEachInTurns } from '../../../lib/os/turns.ts'
import type { RecordFeed, RecordReader, Stored } from '../../../platform/records.ts'
import type { CommonFields } from '../../model/rules/api-types.ts'
import { readStaged } from '../staging/staged.ts'
import { type Head, type JournalEntry, RULES, readHead, readJournal } from '../store/storage.ts'
import { partGroups, readPackedImport, readParts } from '../store/stored-import.ts'
import type { RuleSet } from './rule-set.ts'

/** The number of rules in one query. */
const RULES_PER_QUERY = 125
/**
 * The maximum number of times that one `read` loads all rules from scratch. On a busy cluster, new
 * writes may arrive during every such load. `read` then stops anyway, because slightly outdated
 * rules are better than none.
 */
const FULL_READS_MAX = 3

export class RuleReader {
  /**
   * The head up to which the rules have been read. Its `index` is the log index of the last write.
   */
  head: Head = { version: 0, serial: 0, index: 0 }
  /**
   * False while the rule set may hold only a part of a write: during a read, and after a failed
   * read.
   */
  isWhole = true
  readonly #node: RecordReader
  readonly #feed: RecordFeed
  readonly #rules: RuleSet
  /** The feed's version before the last query of the head. */
  #readAt = -1
  /** The log index of the newest record read since the head, or Infinity if that is unknown. */
  #newestIndex = 0
  #mustReadAll = false

  constructor(node: RecordReader, feed: RecordFeed, rules: RuleSet) {
    this.#node = node
    this.#feed = feed
    this.#rules = rules
  }

  /** Makes the next `read` load all rules, including those that were dropped as expired. */
  restoreExpired(): void {
    this.#rules.expiredUpToMs = 0
    this.#mustReadAll = true
    this.#readAt = -1
  }

  /**
   * Brings the rule set up to date. Another write may be applied while the records are being read,
   * so that only some of them include it. The method therefore repeats until the head stays the
   * same, or until no record is newer than the head. The latter ends it during a flood of bans.
   */
  async read(): Promise<void> {
    for (let fullReads = 0; fullReads < FULL_READS_MAX;) {
      const version = this.#feed.reservedKeysVersion
      if (version === this.#readAt) break
      const [head, next] = await Promise.all([
        readHead(this.#node),
        readJournal(this.#node, this.head.version + 1, 1),
      ])
      this.#newestIndex = 0
      if (head.index !== this.head.index || this.#mustReadAll) {
        this.isWhole = false
        const reading = this.#readStaged()
        // If reading the rules fails, nobody awaits `reading`.
        reading.catch(() => {})
        if (!(await this.#readChanges(head, next))) {
          await this.#readAllRules()
          fullReads++
        }
        const staged = await reading
        if (staged !== this.#rules.staged) this.#newestIndex = Infinity
        this.#rules.setStaged(staged)
        this.head = head
        this.#mustReadAll = false
      }
      this.#readAt = version
      if (this.#newestIndex <= head.index) break
    }
    this.isWhole = true
  }

  /** The staged change is the one that a rollout has given to only some gateways so far. */
  #readStaged(): ReturnType<typeof readStaged> {
    return readStaged(this.#node, this.#rules.kinds, this.#mustReadAll ? null : this.#rules.staged)
  }

  /**
   * Applies the journal up to the given head. Returns false if the journal does not cover all
   * versions in between.
   * @param next the journal's entry after `this.head`, if it has one
   */
  async #readChanges({ version }: Head, next: readonly JournalEntry[]): Promise<boolean> {
    const count = version - this.head.version
    if (count <= 0 || this.#mustReadAll) return false
    const entries =
      count === next.length ? next : await readJournal(this.#node, this.head.version + 1, count)
    if (entries.length < count) return false

    // If a version has committed an import, its rules are in the packed parts. A rule that was
    // written before that version must not replace them, so the order of the entries matters.
    const names = new Set<string>()
    for (const entry of entries) {
      if (entry.import !== undefined) {
        await this.#readRules([...names])
        names.clear()
        if ((await this.#readParts()) !== entry.import) return false
      }
      for (const name of entry.names) names.add(name)
    }
    await this.#readRules([...names])
    return true
  }

  async #readRules(names: string[]): Promise<void> {
    while (names.length > 0) {
      const records = await RULES.getMany(this.#node, names.splice(0, RULES_PER_QUERY))
      await forEachInTurns(records, ([name, record]) => this.#put(name, record))
      if (names.length > 0) await nextTurn()
    }
  }

  /**
   * Reads the rules of an import that is still packed.
   * @param namesRead if given, the names of the rules are added to this set, and parts that were
   * already unpacked are skipped
   * @returns the id of the import. Returns null if no import is packed, or if `namesRead` is not
   * given and a part has already been unpacked
   */
  async #readParts(namesRead?: Set<string>): Promise<string | null> {
    this.#newestIndex = Infinity
    const packed = await readPackedImport(this.#node)
    if (packed === null) return null
    const { id, parts } = packed.json()
    for (const numbers of partGroups(parts)) {
      const group = await readParts(this.#node, id, numbers)
      if (group.length < numbers.length && namesRead === undefined) return null
      const writes = group.flatMap(({ rules }) => rules)
      await forEachInTurns(writes, ([name, rule]) => {
        this.#rules.put(name, rule && { index: packed.index, json: () => rule })
        namesRead?.add(name)
      })
      await nextTurn()
    }
    return id
  }

  /**
   * Reads all rules. The leader may unpack a part of an import at any moment. So the packed parts
   * are read first: the rules of a part that has just disappeared are then found among the single
   * records.
   */
  async #readAllRules(): Promise<void> {
    const unseen = this.#rules.names()
    const packed = new Set<string>()
    await this.#readParts(packed)
    for await (const records of RULES.pages(this.#node)) {
      await forEachInTurns(records, record => {
        if (!packed.has(record.id)) this.#put(record.id, record)
        unseen.delete(record.id)
      })
      await nextTurn()
    }
    for (const name of unseen) if (!packed.has(name)) this.#rules.put(name, null)
  }

  /**
   * Puts a record into the rule set. A rule that was unpacked from an import counts as changed at
   * the log index of that import, which the record keeps in its `flags`.
   */
  #put(name: string, record: Stored<CommonFields> | null): void {
    this.#newestIndex = Math.max(this.#newestIndex, record?.index ?? Infinity)
    const index = record?.flags || record?.index || 0
    this.#rules.put(name, record && { index, json: () => record.json() })
  }
}
