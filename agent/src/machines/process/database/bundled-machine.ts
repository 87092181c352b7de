/** Joins the definition of a state machine with a database and what the command has put into the bundle beside its code. */
import { quote } from '../../../sdk/machine/bad-value.ts'
import type { Env } from '../../../sdk/machine/contract/caller.ts'
import type { AnyDatabaseDefinition } from '../../../sdk/machine/database/checks.ts'
import { DatabaseMachine } from '../../../sdk/machine/database/machine.ts'
import type { StoredAsset } from '../../../types/machine-parts.ts'
import type { Bundle } from '../../../types/machines.ts'

const NAMES_SHOWN_MAX = 5

export interface BundledMachine {
  readonly machine: DatabaseMachine
  /** For the operator who deploys it. */
  readonly warning: string | null
}

/** @throws TypeError for a mistake in the definition */
export function bundledMachine(
  definition: AnyDatabaseDefinition,
  env: Env,
  { migrationFiles, assets, storedAssets, timerNames = [] }: Bundle,
): BundledMachine {
  const contents =
    storedAssets?.map(asset => [asset.name, asset] as const) ??
    assets?.map(({ name, encoding, content }) => [name, Buffer.from(content, encoding)] as const)
  const byName = contents && new Map<string, Uint8Array | StoredAsset>(contents)
  const machine = new DatabaseMachine(definition, env, migrationFiles, byName)
  const unknown = timerNames
    .filter(({ name }) => machine.kindOf(name) === null)
    .slice(0, NAMES_SHOWN_MAX)
    .map(({ name, file }) => `${quote(name)} in ${file}`)
  const warning = `after names no command or action of this state machine, and will throw: ${unknown.join(', ')}`
  return { machine, warning: unknown.length > 0 ? warning : null }
}
