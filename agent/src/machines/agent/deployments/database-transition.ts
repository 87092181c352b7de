/**
 * The deployment of a state machine with a database (rule G5).
 *
 *     the data stay     freeze ─► the trial takes the file ─► migrations ─► their batch is stored with the code
 *     new data          migrations on an empty or uploaded file ─► store its parts ─► freeze ─► a new head with the code
 */

import { sizeText } from '../../../lib/pure/format.ts'
import type { Operation } from '../../../store/api/kv/transaction.ts'
import { DATABASE_MIB } from '../../../types/machines.ts'
import type { NewBatch, StateSource } from '../../shared/protocol.ts'
import { type Claim, type Current, type Head, Overtaken } from '../records.ts'
import {
  type StoredFile,
  snapshotRecord,
  storeBatchParts,
  storeFile,
} from '../upkeep/stored-parts.ts'
import {
  DeploymentRefused,
  refusing,
  type Transition,
  type TransitionContext,
} from './transition.ts'

/** Deploys a further version, which keeps the database. */
export class MigrationTransition implements Transition {
  readonly source: StateSource
  stateBytes = 0
  migrations = 0
  directory: string
  readonly #context: TransitionContext
  readonly #database: string

  constructor(context: TransitionContext, database: string) {
    const { agent, machine } = context
    this.#context = context
    this.source = machine.records.source(agent.node, () => this.current)
    this.#database = database
    this.directory = database
  }

  get current(): Current | null {
    const current = this.#context.machine.current()
    return current?.head.database?.id === this.#database ? current : null
  }

  /** A dry run works on a copy, so that no command waits for it. */
  async prepare(claim: Claim | null): Promise<void> {
    if (claim !== null) return
    const { agent, machine, trial } = this.#context
    const original = machine.placeOf(this.directory)
    this.directory = agent.directories.reserve('work')
    await refusing(trial.call('copyDatabase', original.directory))
    await this.#migrate()
  }

  async finish(): Promise<Operation[]> {
    const { agent, machine, deployment, trial } = this.#context
    const { records } = machine
    machine.lendFile()
    const batch = await this.#migrate()
    const { current } = this
    if (current === null) throw new Overtaken()
    const partOf = (part: number) => refusing(trial.call('batchPart', part))
    const partBytes = await storeBatchParts(
      { node: agent.clientNode, records, partOf },
      current,
      batch,
    )
    const head = { ...current.head, deployment: deployment.id }
    return records.append({ ...current, head }, batch, partBytes)
  }

  async #migrate(): Promise<NewBatch> {
    const { machine, request, trial } = this.#context
    const migrated = await refusing(trial.call('migrate', { force: request.force === true }))
    const bytesBefore = machine.current()?.head.mark.stateBytes ?? 0
    this.stateBytes = migrated.batch.stateBytes ?? bytesBefore
    this.migrations = migrated.applied
    for (const warning of migrated.warnings) this.#context.warnings.add(warning)
    // A database above its limit must still take new code, which may bring the command that deletes rows.
    const hasGrown = migrated.applied > 0 && this.stateBytes > bytesBefore
    if (hasGrown || request.maxStateMib !== undefined)
      requireWithinLimit(this.#context, this.stateBytes)
    return migrated.batch
  }
}

/** Deploys a version with a new database: the first version, or one with an uploaded file. */
export class CreationTransition implements Transition {
  readonly source = null
  stateBytes = 0
  migrations = 0
  takenAsDone: string | undefined
  /** It becomes the id of the database. */
  readonly directory: string
  readonly #context: TransitionContext
  #digest = ''
  #file!: StoredFile

  constructor(context: TransitionContext) {
    const { directories } = context.agent
    const { from, name } = context.request
    if (from && (directories.useOf(from) !== 'upload' || directories.machineOf(from) !== name))
      throw new DeploymentRefused(
        'the leader does not have the uploaded file, perhaps because another node leads now; run the command again',
      )
    this.#context = context
    this.directory = directories.reserve('work', from)
  }

  async prepare(claim: Claim | null): Promise<void> {
    const { agent, machine, request, trial } = this.#context
    const place = machine.placeOf(this.directory)
    const { from, migratedTo, requireRead, withTimers } = request
    if (from !== undefined) await refusing(agent.directories.moveIn(machine.records.name, from))
    const imported = from === undefined ? undefined : { migratedTo, requireRead, withTimers }
    const created = await refusing(
      trial.call('create', place, { force: request.force === true, imported }),
    )
    this.stateBytes = created.usedBytes
    this.migrations = created.applied
    this.takenAsDone = created.takenAsDone
    this.#digest = created.digest
    for (const warning of created.warnings) this.#context.warnings.add(warning)
    requireWithinLimit(this.#context, this.stateBytes)
    if (claim === null) return
    this.#file = await storeFile({
      claim,
      records: machine.records,
      database: this.directory,
      parts: created.parts,
      known: [],
      partOf: (part, known) => refusing(trial.call('filePart', part, known)),
    })
  }

  async finish(): Promise<Operation[]> {
    const { machine, deployment } = this.#context
    const before = machine.current()
    const start = { sequence: (before?.head.sequence ?? 0) + 1, weight: 0, ms: 0 }
    const head: Head = {
      ...start,
      commands: before?.head.commands ?? 0,
      deployment: deployment.id,
      mark: { ...start, stateBytes: this.stateBytes },
      database: { id: this.directory, digest: this.#digest, timeMs: 0 },
    }
    return [
      machine.records.head.set('', head, { ifIndex: before?.headIndex ?? 0 }),
      machine.records.snapshot.set('', snapshotRecord(this.#file, head, head.sequence)),
    ]
  }
}

function requireWithinLimit(
  { deployment: { stateBytesMax } }: TransitionContext,
  bytes: number,
): void {
  if (bytes <= stateBytesMax) return
  throw new DeploymentRefused(
    `the database would have ${sizeText(bytes)}, above its limit of ${sizeText(stateBytesMax)}. Raise that with --max-state, up to ${DATABASE_MIB.max}`,
  )
}
