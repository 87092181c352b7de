/** Stores the batches that a state machine's process has run (rule F1), and decides whether the process may run commands now. */

import { type ChangeDraft, recordChange } from '../../platform/history/record.ts'
import { OUTCOME_PROBLEMS, outcomeProblem, type Problem } from '../../platform/http/reply.ts'
import { commit, WriteFailed } from '../../platform/records.ts'
import type { Agent } from '../../server/feature.ts'
import type { WaitLimit } from '../../store/api/node-api.ts'
import type { ChangedRows } from '../../types/machine-repair.ts'
import type { Appended, NewBatch } from '../shared/protocol.ts'
import { type Current, commitAt, type MachineRecords } from './records.ts'
import type { Requests } from './requests/requests.ts'
import { type BatchUpload, storeBatchParts } from './upkeep/stored-parts.ts'

/** An honest process stores one batch at a time, but those of ended processes may still be under way. */
const APPENDS_MAX = 4

export class Writer {
  /** While `machine query --write` is under way, this describes it for the history. The entry is stored together with its batch. */
  describeRepair: ((changed: ChangedRows) => ChangeDraft) | null = null
  readonly #node: Agent['clientNode']
  readonly #records: MachineRecords
  readonly #requests: Pick<Requests, 'begin'>
  /** The term in which the log has last taken a write of this node; null after it has refused one. */
  #provenTerm: number | null = null
  #appends = 0

  constructor(
    node: Agent['clientNode'],
    records: MachineRecords,
    requests: Pick<Requests, 'begin'>,
  ) {
    this.#node = node
    this.#records = records
    this.#requests = requests
  }

  /**
   * This node leads, and has committed an entry in this term, so a batch will probably be stored. Commands run only then, because
   * the process must undo a batch that is refused. Safety does not depend on this, but on the compare-and-set of the head.
   */
  get isProven(): boolean {
    const { role, term } = this.#node.status()
    return role === 'leader' && term === this.#provenTerm
  }

  /**
   * Makes `isProven` true by committing an entry that changes nothing, or returns why that has failed. So a command waits for a
   * leader, and is refused, exactly like the write of a key. Below `FLOOR_LEVEL` that fails too, so no command or timer runs
   * there.
   */
  async prove(waitLimit: WaitLimit | undefined): Promise<Problem | null> {
    if (this.isProven) return null
    const node = {
      propose: (command: Uint8Array) => this.#node.propose(command, null, waitLimit),
    }
    try {
      await commit(node, [this.#records.head.check({ id: '', index: 0 })])
      this.#provenTerm = this.#node.status().term
      return null
    } catch (error) {
      if (!(error instanceof WriteFailed)) throw error
      const { outcome } = error
      return outcome.kind === 'unknown' ? OUTCOME_PROBLEMS['no-leader'] : outcomeProblem(outcome)
    }
  }

  /** @param current null if the process belongs to another deployment */
  async append(
    current: Current | null,
    batch: NewBatch,
    partOf: BatchUpload['partOf'],
  ): Promise<Appended> {
    if (current?.head.sequence !== batch.after || this.#appends >= APPENDS_MAX) return 'refused'
    const end = this.#requests.begin(batch.requests)
    let outcome: Appended = 'unknown'
    this.#appends++
    try {
      outcome = await this.#store(current, batch, partOf)
      return outcome
    } finally {
      end(outcome !== 'refused')
      this.#appends--
    }
  }

  async #store(
    current: Current,
    batch: NewBatch,
    partOf: BatchUpload['partOf'],
  ): Promise<Appended> {
    const repaired = batch.database?.repaired
    const change = repaired && this.describeRepair?.(repaired)
    const upload = { node: this.#node, records: this.#records, partOf }
    // Stored parts have no effect until the head names their batch. So after any failure here, the batch is certainly not stored.
    const partBytes = await storeBatchParts(upload, current, batch).catch(() => null)
    if (partBytes === null) {
      this.#provenTerm = null
      return 'refused'
    }
    try {
      const operations = this.#records.append(current, batch, partBytes)
      if (!change) return (await commitAt(this.#node, operations)) ?? 'refused'
      if ((await recordChange(this.#node, change, operations)) === null) return 'refused'
      return (await this.#records.head.get(this.#node))?.index ?? 'unknown'
    } catch (error) {
      if (!(error instanceof WriteFailed)) throw error
      this.#provenTerm = null
      return error.outcome.kind === 'unknown' ? 'unknown' : 'refused'
    }
  }
}
