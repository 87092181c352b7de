/**
 * `machine query --write`, on the leader. The state machine's process runs the SQL as a command with a key, and writer.ts stores its batch
 * together with the entry in the history.
 */
import { OUTCOME_PROBLEMS, type Refusal, refuse } from '../../../platform/http/reply.ts'
import { NotServing } from '../../../store/api/node-api.ts'
import type { Origin } from '../../../types/changes.ts'
import {
  type ChangedRows,
  changedRowsText,
  REPAIR_LIMITS,
  type RepairRequest,
  SQL_REFUSED,
} from '../../../types/machine-repair.ts'
import type { DeployedMachine } from '../machine.ts'
import { ProcessGone } from '../processes/machine-process.ts'
import { changedObject } from './deployment.ts'
import { requireRunning, type Transfers } from './transfers.ts'

/** A machine takes one repair at a time, which also bounds the memory for their SQL. @throws NotServing */
export async function repair(
  machine: DeployedMachine,
  transfers: Transfers,
  { name, upload, key, dryRun }: RepairRequest,
  origin: Origin,
): Promise<ChangedRows | Refusal> {
  const { writer } = machine
  if (machine.current()?.head.database === undefined)
    return refuse(400, SQL_REFUSED, `${name} keeps its state in memory, so it has no SQL`)
  const process = requireRunning(machine)
  if (writer.describeRepair !== null) throw new NotServing(`other SQL is changing ${name} now`)
  const deployment = machine.current()?.deployment ?? null
  const object = changedObject(name, deployment, deployment)
  // Monitors read the history, so it has nothing of the SQL. Even a hash would let them test a guess.
  writer.describeRepair = changed => ({
    origin,
    objects: [{ ...object, after: { ...object.after, changedRows: changed.rows } }],
    summary: `ran SQL that changed ${changedRowsText(name, changed)}`,
  })
  try {
    const outcome = await transfers.useUpload(
      { id: upload, name, bytesMax: REPAIR_LIMITS.bytes },
      sql => process.call('repair', sql, dryRun ? null : key),
    )
    const { status, code, detail } = OUTCOME_PROBLEMS.unknown
    if (outcome === 'unknown') return refuse(status, code, detail)
    if (!('refusal' in outcome)) return outcome
    return refuse(400, SQL_REFUSED, `${outcome.refusal}. Nothing was changed`)
  } catch (error) {
    // The SQL may have ended the process, so this status is one that clients do not retry.
    if (error instanceof ProcessGone) return refuse(500, 'INTERNAL', error.message)
    throw error
  } finally {
    writer.describeRepair = null
  }
}
