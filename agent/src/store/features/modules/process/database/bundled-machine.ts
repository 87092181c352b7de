/** Joins the definition of a module with a database and what the command has put into the bundle beside its code. */
import type { Env } from '../../../../../machine/contract/caller.ts'
import type { AnyDatabaseDefinition } from '../../../../../machine/database/checks.ts'
import { DatabaseMachine } from '../../../../../machine/database/machine.ts'
import { type Bundle, NEW_FIELDS } from '../../../../../shared/model/machines.ts'
import type { Loaded } from '../../shared/protocol.ts'

export interface BundledMachine {
  readonly machine: DatabaseMachine
  /** What a deployment must know. */
  readonly notes: Pick<Loaded, 'newField'>
}

/** @throws TypeError for a mistake in the definition */
export function bundledMachine(
  definition: AnyDatabaseDefinition,
  env: Env,
  { migrationFiles, assets }: Bundle,
): BundledMachine {
  const contents = assets?.map(
    ({ name, encoding, content }) => [name, Buffer.from(content, encoding)] as const,
  )
  const machine = new DatabaseMachine(
    definition,
    env,
    migrationFiles,
    contents && new Map(contents),
  )
  // An older node refuses the field even if it is undefined.
  const newField = NEW_FIELDS.find(field => Object.hasOwn(definition, field)) ?? null
  return { machine, notes: { newField } }
}
