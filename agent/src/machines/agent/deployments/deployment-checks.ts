/** What a deployment can refuse or decide before its trial has seen any data. */

import { sizeText } from '../../../lib/pure/format.ts'
import {
  DATA_EXISTS,
  DATABASE_MIB,
  type DeployRequest,
  STATE_MIB,
} from '../../../types/machines.ts'
import type { Loaded } from '../../shared/protocol.ts'
import type { Current } from '../records.ts'
import { DeploymentRefused } from './transition.ts'

const MIB = 2 ** 20

/** Whether the request replaces the data by an uploaded file. It is false for a request that is sent again after it has succeeded. */
export function isImport({ from }: DeployRequest, before: Current | null): boolean {
  return from !== undefined && from !== before?.head.database?.id
}

function requireFittingOptions(request: DeployRequest, hasDatabase: boolean): void {
  if (request.migratedTo !== undefined && request.from === undefined)
    throw new DeploymentRefused('--migrated-to needs --from')
  if (!hasDatabase && request.from !== undefined)
    throw new DeploymentRefused(
      '--from needs a state machine with a database, which has "migrations"',
    )
  if (!hasDatabase && Object.keys(request.env ?? {}).length > 0)
    throw new DeploymentRefused(
      '--env-file needs a state machine with a database, which has "migrations"',
    )
  if (hasDatabase && request.replay)
    throw new DeploymentRefused(
      '--replay is for state machines in memory; with a database, no command runs again',
    )
}

/** No deployment drops a state, unless the operator has agreed. */
export function requireNoLoss(
  request: DeployRequest,
  { name, hasDatabase }: Loaded,
  before: Current | null,
): void {
  requireFittingOptions(request, hasDatabase)
  if (before === null) return
  if (isImport(request, before)) {
    if (request.replace || request.dryRun) return
    const size = sizeText(before.head.mark.stateBytes)
    throw new DeploymentRefused(
      `${name} has ${size} of data, which the file would replace`,
      DATA_EXISTS,
    )
  }
  if (hasDatabase === (before.head.database !== undefined)) return
  throw new DeploymentRefused(
    hasDatabase
      ? `${name} keeps its state in memory, and this file has a database. Save the state with "machine export", and deploy with --from`
      : `${name} has a database, and this file keeps its state in memory. Save the data with "machine export", and run "machine remove" first`,
  )
}

export function stateLimitOf(
  { maxStateMib }: DeployRequest,
  { hasDatabase }: Loaded,
  before: Current | null,
): number {
  // The request's schema refuses a still higher limit with the same status and code.
  if (!hasDatabase && (maxStateMib ?? 0) > STATE_MIB.max)
    throw new DeploymentRefused(
      `a state in memory may have ${STATE_MIB.max} MiB at most; more needs a database`,
      'BAD_BODY',
      400,
    )
  if (maxStateMib !== undefined) return maxStateMib * MIB
  if (before !== null && hasDatabase === (before.head.database !== undefined))
    return before.deployment.stateBytesMax
  return (hasDatabase ? DATABASE_MIB : STATE_MIB).default * MIB
}
