/**
 * Keeps an agent's `RuleSet` up to date with the rules in this node's store. `RuleBook` calls
 * `read` whenever the store has changed. A read ends only between two writes, so that no gateway
 * applies half of a write.
 *
 * The head is a record whose version rises with each write. The journal lists the names of the
 * rules that each recent version has changed (store/storage.ts). A large import is first stored
 * packed, in a few large parts, and is later unpacked into one record per rule
 * (store/stored-import.ts).
 */
import { setImmediate as nextTurn } from 'node:timers/promises'
import { forEachInTurns } from '../../../shared/os/turns.ts'
import type { RecordReader, Stored } from '../../../store/platform/records.ts'
import type { CommonFields } from '../../model/rules/api-types.ts'
import { readStaged } from '../staging/stored-stage.ts'
import { type Head, RULES, readHead, readJournal } from '../store/storage.ts'
import { readPackedImport, readPart } from '../store/stored-import.ts'
import type { RuleSet } from './rule-set.ts'

/** The number of rules that are read before other work gets a turn of the event loop. */
const RULES_PER_TURN = 125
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
  readonly #rules: RuleSet

  constructor(node: RecordReader, rules: RuleSet) {
    this.#node = node
    this.#rules = rules
  }

  /**
   * Brings the rule set up to date. Another write may be applied while the records are being read,
   * so that only some of them include it. The method therefore repeats until the head stays the
   * same.
   */
  async read(): Promise<void> {
    for (let fullReads = 0; fullReads < FULL_READS_MAX; ) {
      const head = await readHead(this.#node)
      if (head.index === this.head.index) break
      this.isWhole = false
      if (!(await this.#readJournal(head))) {
        await this.#readAllRules()
        fullReads++
      }
      // Also read the staged change, which a rollout has given to only some gateways so far.
      this.#rules.setStaged(await readStaged(this.#node, this.#rules.kinds, this.#rules.staged))
      this.head = head
    }
    this.isWhole = true
  }

  /**
   * Applies the journal up to the given head. Returns false if the journal does not cover all
   * versions in between.
   */
  async #readJournal({ version: lastVersion }: Head): Promise<boolean> {
    for (let version = this.head.version + 1; version <= lastVersion; version++) {
      const entry = await readJournal(this.#node, version)
      if (entry === null) return false
      // If this version has committed an import, its rules are in the packed parts.
      if (entry.import !== undefined && (await this.#readParts()) !== entry.import) return false
      while (entry.names.length > 0) {
        const records = await RULES.getMany(this.#node, entry.names.splice(0, RULES_PER_TURN))
        // `forEachInTurns` and `nextTurn` let other work run in between.
        await forEachInTurns(records, ([name, record]) => this.#put(name, record))
        await nextTurn()
      }
    }
    return lastVersion > this.head.version
  }

  /**
   * Reads the rules of an import that is still packed.
   * @param namesRead if given, the names of the rules are added to this set, and parts that were
   * already unpacked are skipped
   * @returns the id of the import. Returns null if no import is packed, or if `namesRead` is not
   * given and a part has already been unpacked
   */
  async #readParts(namesRead?: Set<string>): Promise<string | null> {
    const packed = await readPackedImport(this.#node)
    if (packed === null) return null
    const { id, parts } = packed.json()
    for (let number = 0; number < parts; number++) {
      const part = await readPart(this.#node, id, number)
      if (part === null && namesRead === undefined) return null
      await forEachInTurns(part?.rules ?? [], ([name, rule]) => {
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
    const index = record?.flags || record?.index || 0
    this.#rules.put(name, record && { index, json: () => record.json() })
  }
}
