/**
 * Stores large imports of rules on the leader, for rule-writer.ts. An import is too large for one
 * log entry, so it is first written packed: in parts that hold many rules each. One small write
 * then commits all parts at once. Later, each part is unpacked into one record per rule.
 * stored-import.ts defines the records: `IMPORT` describes the last import, and `PARTS` holds its
 * parts.
 *
 * The caller lets only one write of rules run at a time, except for `writeParts`.
 */

import { commit, type RecordNode } from '../../../platform/records.ts'
import type { NodeApi } from '../../../store/api/node-api.ts'
import { ruleOperations } from './storage.ts'
import { IMPORT, PARTS, type RuleWrites, readPackedImport, readPart } from './stored-import.ts'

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

    for (const [number, rules] of parts.entries()) {
      // `check` fails the transaction if the import's record has changed meanwhile.
      const operations = [IMPORT.check(record), PARTS.set(`${number}`, { id, rules })]
      if (!(await commit(node, operations))) return null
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
      if (!(await this.#unpack(id, number, record.index))) return false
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

    for (let number = 0; number < stored.parts; number++) {
      // An import has `counts` once it is committed.
      const step = () =>
        stored.counts
          ? this.#unpack(stored.id, number, record.index)
          : commit(this.#node, [IMPORT.check(record), PARTS.delete(`${number}`)])
      if (!(await inTurn(step))) return false
    }

    this.#packed = null
    return commit(this.#node, [IMPORT.set('', { ...stored, parts: 0 }, { ifIndex: record.index })])
  }

  async #partsByName(id: string, count: number): Promise<Map<string, number>> {
    const parts = new Map<string, number>()
    for (let number = 0; number < count; number++) {
      const part = await readPart(this.#node, id, number)
      for (const [name] of part?.rules ?? []) parts.set(name, number)
    }
    return parts
  }

  /**
   * Replaces one part with a record for each of its rules. `importIndex` is the log index of the
   * commit.
   */
  async #unpack(id: string, number: number, importIndex: number): Promise<boolean> {
    const node = this.#node
    const part = await readPart(node, id, number)
    if (part === null) return true
    const rules = ruleOperations(part.rules, this.#nowMs(), importIndex)
    return commit(node, [part.checkUnchanged, ...rules, PARTS.delete(`${number}`)])
  }
}
