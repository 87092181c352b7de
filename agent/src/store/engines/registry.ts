import { existsSync } from 'node:fs'
import { isAbsolute, join } from 'node:path'
import { readIfExists, replaceDurably } from '../../lib/os/files.ts'
import { loadAsUser } from '../../lib/os/user-code.ts'
import type { StateMachine } from '../../sdk/engine/state-machine.ts'
import type { PlugInAnswer, PlugInPlace, Routes } from '../../sdk/machine/contract/api.ts'
import { BUILT_IN_ENGINES } from '../api/built-in-names.ts'
import type { KvAnswer, KvQuery } from '../api/kv/query.ts'
import type { AttachedEngine } from './attached/attached-engine.ts'
import { attachedEngineOf, withDigest } from './attached/code-record.ts'
import { asStateMachine, importEngine, instanceFrom } from './attached/load.ts'
import { MemoryMachineAdapter } from './attached/memory-machine-adapter.ts'
import { ignoredOverrides } from './attached/short-form.ts'
import type { ChangeFeed } from './kv/change-feed.ts'
import { KvStateMachine } from './kv/kv-state-machine.ts'
import type { SqlStateMachine } from './sql/sql-state-machine.ts'

/** The engine of this node: what its log is applied to. */
export type ConfiguredEngine =
  /** Keys and values, served by the API under `/v1/kv` and its like. */
  | {
      readonly kind: 'keys'
      readonly name: string
      readonly stateMachine: StateMachine<KvQuery, KvAnswer>
      /** recent changes, for watchers */
      readonly changes: ChangeFeed
    }
  /** Any other: it brings its own routes, served under `/fsm/<name>/`. */
  | {
      readonly kind: 'other'
      readonly name: string
      readonly stateMachine: StateMachine<Uint8Array, PlugInAnswer>
      readonly routes: Routes | null
      /** Missing for a built-in engine. */
      readonly attached?: AttachedEngine
      /** Only the SQL engine has it. */
      readonly sql?: Pick<SqlStateMachine, 'sqliteVersion' | 'mayBeMixed'>
    }

export const DEFAULT_ENGINE = 'sqlite-kv'

/** Names the engine to which a data directory belongs. */
const NAME_FILE = 'machine'

type Create = (place: PlugInPlace) => ConfiguredEngine | Promise<ConfiguredEngine>

const BUILT_IN: Readonly<Record<(typeof BUILT_IN_ENGINES)[number], Create>> = {
  'sqlite-kv': ({ directory }) => {
    const file = directory === null ? null : join(directory, 'kv.sqlite')
    const stateMachine = new KvStateMachine({ file })
    return { kind: 'keys', name: 'sqlite-kv', stateMachine, changes: stateMachine.changes }
  },
  // Loaded only where they are used, so that other agents start sooner.
  sql: async place => {
    const { SqlStateMachine } = await import('./sql/sql-state-machine.ts')
    const sql = new SqlStateMachine(place)
    return { kind: 'other', name: sql.name, stateMachine: sql, routes: sql.routes, sql }
  },
  'level-kv': async place => {
    const { LevelStateMachine } = await import('./level/level-state-machine.ts')
    const level = new LevelStateMachine(place)
    const { name, routes } = level
    return { kind: 'other', name, stateMachine: asStateMachine(level, place), routes }
  },
}

/**
 * Creates the engine that the setting `machine` names. Does not open it.
 * @param setting name of a built-in engine, or absolute path of a file that exports
 *   `createMachine`
 * @throws Error for the operator if there is no such engine, or the directory belongs to
 *   another one
 */
export async function createStateMachine(
  setting: string,
  place: PlugInPlace,
): Promise<ConfiguredEngine> {
  const name = BUILT_IN_ENGINES.find(each => each === setting)
  const engine =
    name === undefined ? await createFromFile(setting, place) : await BUILT_IN[name](place)
  if (place.directory !== null) await bindDirectory(place.directory, engine.name)
  return engine
}

async function createFromFile(path: string, place: PlugInPlace): Promise<ConfiguredEngine> {
  const choices = `use ${BUILT_IN_ENGINES.join(', ')}, or the path of an engine's file`
  if (!isAbsolute(path)) {
    throw new Error(`machine: there is no built-in engine "${path}"; ${choices}`)
  }
  if (!existsSync(path)) throw new Error(`machine: there is no file ${path}; ${choices}`)
  const { loaded: attached, digest } = await withDigest(path, () =>
    loadAsUser(async () => instanceFrom(path, await importEngine(path), place)),
  )
  // Only a warning, because the cluster may have run like this before.
  const ignored = ignoredOverrides(attached)
  if (ignored !== null) process.emitWarning(`${path}: ${ignored}`)
  const { name, routes } = attached
  const stateMachine = asStateMachine(attached, place)
  const memory = stateMachine instanceof MemoryMachineAdapter ? stateMachine : null
  const recordFile = place.directory === null ? null : join(place.directory, `${name}.module`)
  return {
    kind: 'other',
    name,
    stateMachine,
    attached: attachedEngineOf({ digest, memory }, recordFile),
    routes: routes === undefined ? null : host => routes.call(attached, host),
  }
}

/**
 * Returns how the names of the engine's files in `directory` begin, for example `kv.sqlite`
 * for `kv.sqlite`, `kv.sqlite-wal` and `kv.sqlite.sums`. Works while the engine is closed,
 * too.
 */
export async function dataFilePrefixIn(directory: string): Promise<string> {
  const name = (await readName(directory)) ?? DEFAULT_ENGINE
  return { 'sqlite-kv': 'kv.sqlite', sql: 'sql.sqlite' }[name] ?? name
}

/**
 * Binds a data directory to the engine that uses it first: no other one can read the
 * commands in its log. Directories without a name file hold the data of `sqlite-kv` if they hold
 * any.
 */
async function bindDirectory(directory: string, name: string): Promise<void> {
  const stored = await readName(directory)
  const owner = stored ?? (existsSync(join(directory, 'kv.sqlite')) ? DEFAULT_ENGINE : null)
  if (owner === null) await replaceDurably(join(directory, NAME_FILE), Buffer.from(`${name}\n`))
  else if (owner !== name) {
    throw new Error(
      `machine: ${directory} holds the data of ${owner}, not of ${name}. A cluster cannot change its engine: set "machine" back, or start with an empty directory`,
    )
  }
}

async function readName(directory: string): Promise<string | null> {
  const stored = await readIfExists(join(directory, NAME_FILE))
  return stored === null ? null : Buffer.from(stored).toString().trim()
}
