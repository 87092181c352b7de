/**
 * Stores and reads a large import of rules. An import is too large for one log entry, but must take
 * effect atomically. So the leader stores it in three steps:
 *
 * 1. Write. The import's record is written, and then the parts, in several log entries. No rule
 *    has changed yet.
 *
 *        \0rules-import    {"id":"…","parts":400}
 *        \0rules-parts/0   {"id":"…","rules":[[name, rule], …]}
 *
 * 2. Commit. One log entry adds `counts`, the numbers of written, removed and unchanged rules, to
 *    the import's record and raises the version of the rules. The import is now "packed": its parts
 *    override the records of the same rules.
 * 3. Unpack. Each further log entry moves the rules of a few parts into their own records, and
 *    deletes these parts. After an election, the new leader continues with the remaining parts.
 *
 * A later write of a rule first unpacks the part that holds it. The caller of `ImportStore` lets
 * only one write of rules run at a time, except for `writeParts`.
 */

import {
  commit,
  type RecordNode,
  type RecordReader,
  Records,
  type Stored,
} from '../../../platform/records.ts'
import type { Operation } from '../../../store/api/kv/transaction.ts'
import type { NodeApi } from '../../../store/api/node-api.ts'
import { CHANGES_MAX, type CommonFields, type RulesChanged } from '../../model/rules/api-types.ts'
import { inBatches } from './batches.ts'
import { ruleOperations } from './storage.ts'

interface ImportRecord {
  readonly id: string
  /** The number of parts. It is 0 once all are unpacked or dropped. */
  readonly parts: number
  /** The counts are missing until the import is committed. */
  readonly counts?: RulesChanged | undefined
}

/** Pairs of `kind/id` and rule. Null deletes a rule. */
export type RuleWrites = readonly (readonly [name: string, rule: CommonFields | null])[]

interface Part {
  readonly id: string
  readonly rules: RuleWrites
}

export const IMPORT = new Records<ImportRecord>('rules-import')
export const PARTS = new Records<Part>('rules-parts/')

/** Parts are small, because a write of one rule first unpacks the whole part that holds it. */
export const PART_RULES_MAX = 250
/**
 * The number of parts that one query reads, and that one log entry unpacks. Each log entry wakes all
 * readers of records on every member. But an agent does nothing else while it applies an entry, so
 * these parts have no more rules than an ordinary write may have.
 */
const PARTS_AT_ONCE = CHANGES_MAX / PART_RULES_MAX

interface LoadedPart {
  readonly record: Stored<Part>
  readonly rules: RuleWrites
}

/** Returns the numbers of an import's parts, in the groups in which they are read and unpacked. */
export function partGroups(count: number): number[][] {
  return [...inBatches(Array(count).keys(), PARTS_AT_ONCE)]
}

/** Reads a group of parts in one query. Parts that are gone are left out. */
export async function readParts(
  node: RecordReader,
  id: string,
  numbers: readonly number[],
): Promise<LoadedPart[]> {
  const records = await PARTS.getMany(node, numbers.map(String))
  return [...records.values()].flatMap(record => {
    const part = record?.json()
    return record !== null && part?.id === id ? { record, rules: part.rules } : []
  })
}

/**
 * Returns the record of the last import if it is committed and not yet fully unpacked, and
 * otherwise null.
 */
export async function readPackedImport(node: RecordReader): Promise<Stored<ImportRecord> | null> {
  const record = await IMPORT.get(node)
  const { parts = 0, counts } = record?.json() ?? {}
  return parts > 0 && counts !== undefined ? record : null
}

export type WritingNode = RecordNode & Pick<NodeApi<unknown, unknown>, 'status' | 'waitApplied'>

export class ImportStore {
  readonly #node: WritingNode
  readonly #nowMs: () => number
  /**
   * A cache for the committed import. It maps each rule's name to the number of the part that held
   * the rule. That part may have been unpacked since.
   */
  #packed: { readonly id: string; readonly parts: ReadonlyMap<string, number> } | null = null

  constructor(node: WritingNode, nowMs: () => number) {
    this.#node = node
    this.#nowMs = nowMs
  }

  /**
   * Stores the parts of an import. `unpackOrDrop` must have finished with the previous import.
   * @returns the log index of the import's record, which the caller uses as the condition of its
   * commit, or null after a conflict
   */
  async writeParts(
    node: RecordNode,
    id: string,
    parts: readonly RuleWrites[],
  ): Promise<number | null> {
    const previous = await IMPORT.get(node)
    if (previous?.json().parts) return null

    const begin = IMPORT.set('', { id, parts: parts.length }, { ifIndex: previous?.index ?? 0 })
    const record = (await commit(node, [begin])) ? await IMPORT.get(node) : null
    if (record?.json().id !== id) return null

    const writes = function* (): Iterable<Operation> {
      for (const [number, rules] of parts.entries()) yield PARTS.set(`${number}`, { id, rules })
    }
    for (const batch of inBatches(writes(), parts.length, ({ value }) => value.length)) {
      // `check` fails the transaction if the import's record has changed meanwhile.
      if (!(await commit(node, [IMPORT.check(record), ...batch]))) return null
    }
    return record.index
  }

  /**
   * Unpacks the parts that hold any of these rules. Call this before writing the rules. Otherwise,
   * unpacking the parts later would overwrite the new rules with the imported ones. Returns false
   * if another leader has interfered.
   */
  async unpackPartsWith(names: Iterable<string>): Promise<boolean> {
    const record = await readPackedImport(this.#node)
    if (record === null) {
      this.#packed = null
      return true
    }

    const { id, parts: count } = record.json()
    if (this.#packed?.id !== id) this.#packed = { id, parts: await this.#partsByName(id, count) }
    const { parts } = this.#packed
    for (const number of new Set([...names].flatMap(name => parts.get(name) ?? []))) {
      if (!(await this.#unpack(id, [number], record.index))) return false
    }
    return true
  }

  /**
   * Unpacks the last import, or drops it if it is not committed. Returns false after a conflict.
   * @param inTurn runs a step in the queue of writes, so that no other write runs at the same time
   */
  async unpackOrDrop(inTurn: (step: () => Promise<boolean>) => Promise<boolean>): Promise<boolean> {
    const record = await IMPORT.get(this.#node)
    const stored = record?.json()
    if (record === null || !stored?.parts) return true

    for (const numbers of partGroups(stored.parts)) {
      const deletions = numbers.map(number => PARTS.delete(`${number}`))
      // An import has `counts` once it is committed.
      const step = () =>
        stored.counts
          ? this.#unpack(stored.id, numbers, record.index)
          : commit(this.#node, [IMPORT.check(record), ...deletions])
      if (!(await inTurn(step))) return false
    }

    this.#packed = null
    return commit(this.#node, [IMPORT.set('', { ...stored, parts: 0 }, { ifIndex: record.index })])
  }

  async #partsByName(id: string, count: number): Promise<Map<string, number>> {
    const parts = new Map<string, number>()
    for (const numbers of partGroups(count)) {
      for (const { record, rules } of await readParts(this.#node, id, numbers))
        for (const [name] of rules) parts.set(name, Number(record.id))
    }
    return parts
  }

  /**
   * Replaces a group of parts with a record for each of their rules. `importIndex` is the log index
   * of the commit.
   */
  async #unpack(id: string, numbers: readonly number[], importIndex: number): Promise<boolean> {
    const parts = await readParts(this.#node, id, numbers)
    for (const batch of inBatches(parts, PARTS_AT_ONCE, ({ record }) => record.bytes.length)) {
      const operations = batch.flatMap(({ record, rules }) => [
        PARTS.check(record),
        ...ruleOperations(rules, this.#nowMs(), importIndex),
        PARTS.delete(record.id),
      ])
      if (!(await commit(this.#node, operations))) return false
    }
    return true
  }
}
