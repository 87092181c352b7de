/**
 * Defines and reads the records of a large import of rules. An import is too large for one log
 * entry, but must take effect atomically. So import-store.ts stores it in three steps:
 *
 * 1. Write. The import's record is written, and then each part in a log entry of its own. No rule
 *    has changed yet.
 *
 *        \0rules-import    {"id":"…","parts":400}
 *        \0rules-parts/0   {"id":"…","rules":[[name, rule], …]}
 *
 * 2. Commit. One log entry adds `counts`, the numbers of written, removed and unchanged rules, to
 *    the import's record and raises the version of the rules. The import is now "packed": its parts
 *    override the records of the same rules.
 * 3. Unpack. Each further log entry moves the rules of one part into their own records, and deletes
 *    the part. After an election, the new leader continues with the remaining parts.
 *
 * A later write of a rule first unpacks the part that holds it.
 */

import { type RecordReader, Records, type Stored } from '../../../platform/records.ts'
import type { Operation } from '../../../store/api/kv/transaction.ts'
import type { CommonFields, RulesChanged } from '../../model/rules/api-types.ts'

export interface ImportRecord {
  readonly id: string
  /** The number of parts. It is 0 once all are unpacked or dropped. */
  readonly parts: number
  /** The counts are missing until the import is committed. */
  readonly counts?: RulesChanged | undefined
}

/** Pairs of `kind/id` and rule. Null deletes a rule. */
export type RuleWrites = readonly (readonly [name: string, rule: CommonFields | null])[]

export interface Part {
  readonly id: string
  readonly rules: RuleWrites
}

export const IMPORT = new Records<ImportRecord>('rules-import')
export const PARTS = new Records<Part>('rules-parts/')

/** Parts are small, because an agent does nothing else while it applies one log entry. */
const PART_RULES_MAX = 250
const PART_BYTES_MAX = 512 * 1024

/**
 * Reads a part, or returns null if it is gone. The operation `checkUnchanged` fails a transaction
 * if the part has changed since.
 */
export async function readPart(
  node: RecordReader,
  id: string,
  number: number,
): Promise<{ readonly rules: RuleWrites; readonly checkUnchanged: Operation } | null> {
  const record = await PARTS.get(node, `${number}`)
  const part = record?.json()
  if (record === null || part?.id !== id) return null
  return { rules: part.rules, checkUnchanged: PARTS.check(record) }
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

/** Splits the writes into parts of limited count and size. */
export function* splitIntoParts(writes: Iterable<RuleWrites[number]>): Generator<RuleWrites> {
  let part: RuleWrites[number][] = []
  let bytes = 0
  for (const write of writes) {
    bytes += JSON.stringify(write).length
    part.push(write)
    if (part.length < PART_RULES_MAX && bytes < PART_BYTES_MAX) continue
    yield part
    part = []
    bytes = 0
  }
  if (part.length > 0) yield part
}
