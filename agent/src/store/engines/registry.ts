import { existsSync } from 'node:fs'
import { isAbsolute, join } from 'node:path'
import { readIfExists, replaceDurably } from '../../lib/os/files.ts'
import { loadAsUser } from '../../lib/os/user-code.ts'
import type { StateMachine } from '../../sdk/engine/state-machine.ts'
import type { PlugInAnswer, PlugInPlace, Routes } from '../../sdk/machine/contract/api.ts'
import { BUILT_IN_ENGINES } from '../api/built-in-names.ts'
import type { KvAnswer, KvQuery } from '../api/kv/query.ts'
import type { AttachedEngine } from './attached/attached-engine.ts'
import { withDigest } from './attached/code-digest.ts'
import { attachedEngineOf } from './attached/code-record.ts'
import { asStateMachine, createPlugIn, importEngine } from './attached/load.ts'
import { MemoryMachineAdapter } from './attached/memory-machine-adapter.ts'
import { ignoredOverrides } from './attached/short-form.ts'
import type { ChangeFeed } from './kv/change-feed.ts'
import { KvStateMachine } from './kv/kv-state-machine.ts'
import type { SqlStateMachine } from './sql/sql-state-machine.ts'

/** The state machine of this node. */
export type ConfiguredEngine =
  /** Keys and values, served by the API under `/v1/kv` and its like. */
  | {
      readonly kind: 'keys'
      readonly name: string
      readonly machine: StateMachine<KvQuery, KvAnswer>
      /** recent changes, for watchers */
      readonly changes: ChangeFeed
    }
  /** Any other: it brings its own routes, served under `/fsm/<name>/`. */
  | {
      readonly kind: 'plug-in'
      readonly name: string
      readonly machine: StateMachine<Uint8Array, PlugInAnswer>
      readonly routes: Routes | null
      /** Missing for a built-in state machine. */
      readonly module?: AttachedEngine
      /** Only the SQL engine has it. */
      readonly sql?: Pick<SqlStateMachine, 'sqliteVersion' | 'mayBeMixed'>
    }

export const DEFAULT_ENGINE = 'sqlite-kv'

/** Names the state machine to which a data directory belongs. */
const NAME_FILE = 'machine'

type Create = (place: PlugInPlace) => ConfiguredEngine | Promise<ConfiguredEngine>

const BUILT_IN: Readonly<Record<(typeof BUILT_IN_ENGINES)[number], Create>> = {
  'sqlite-kv': ({ directory }) => {
    const file = directory === null ? null : join(directory, 'kv.sqlite')
    const machine = new KvStateMachine({ file })
    return { kind: 'keys', name: 'sqlite-kv', machine, changes: machine.changes }
  },
  // Loaded only where they are used, so that other agents start sooner.
  sql: async place => {
    const { SqlStateMachine } = await import('./sql/sql-state-machine.ts')
    const machine = new SqlStateMachine(place)
    return { kind: 'plug-in', name: machine.name, machine, routes: machine.routes, sql: machine }
  },
  'level-kv': async place => {
    const { LevelStateMachine } = await import('./level/level-state-machine.ts')
    const machine = new LevelStateMachine(place)
    const { name, routes } = machine
    return { kind: 'plug-in', name, machine: asStateMachine(machine, place), routes }
  },
}

/**
 * Creates the state machine that the setting `machine` names. Does not open it.
 * @param setting name of a built-in state machine, or absolute path of a module that exports
 *   `createMachine`
 * @throws Error for the operator if there is no such state machine, or the directory belongs to
 *   another one
 */
export async function createStateMachine(
  setting: string,
  place: PlugInPlace,
): Promise<ConfiguredEngine> {
  const name = BUILT_IN_ENGINES.find(each => each === setting)
  const engine =
    name === undefined ? await createFromModule(setting, place) : await BUILT_IN[name](place)
  if (place.directory !== null) await bindDirectory(place.directory, engine.name)
  return engine
}

async function createFromModule(path: string, place: PlugInPlace): Promise<ConfiguredEngine> {
  const choices = `use ${BUILT_IN_ENGINES.join(', ')}, or the path of a module`
  if (!isAbsolute(path)) {
    throw new Error(`machine: there is no built-in state machine "${path}"; ${choices}`)
  }
  if (!existsSync(path)) throw new Error(`machine: there is no module ${path}; ${choices}`)
  const { loaded: plugIn, digest } = await withDigest(path, () =>
    loadAsUser(async () => createPlugIn(path, await importEngine(path), place)),
  )
  // Only a warning, because the cluster may have run like this before.
  const ignored = ignoredOverrides(plugIn)
  if (ignored !== null) process.emitWarning(`${path}: ${ignored}`)
  const { name, routes } = plugIn
  const machine = asStateMachine(plugIn, place)
  const memory = machine instanceof MemoryMachineAdapter ? machine : null
  const recordFile = place.directory === null ? null : join(place.directory, `${name}.module`)
  return {
    kind: 'plug-in',
    name,
    machine,
    module: attachedEngineOf({ digest, memory }, recordFile),
    routes: routes === undefined ? null : host => routes.call(plugIn, host),
  }
}

/**
 * Returns how the names of the state machine's files in `directory` begin, for example `kv.sqlite`
 * for `kv.sqlite`, `kv.sqlite-wal` and `kv.sqlite.sums`. Works while the state machine is closed,
 * too.
 */
export async function dataFilePrefixIn(directory: string): Promise<string> {
  const name = (await readName(directory)) ?? DEFAULT_ENGINE
  return { 'sqlite-kv': 'kv.sqlite', sql: 'sql.sqlite' }[name] ?? name
}

/**
 * Binds a data directory to the state machine that uses it first: no other one can read the
 * commands in its log. Directories without a name file hold the data of `sqlite-kv` if they hold
 * any.
 */
async function bindDirectory(directory: string, name: string): Promise<void> {
  const stored = await readName(directory)
  const owner = stored ?? (existsSync(join(directory, 'kv.sqlite')) ? DEFAULT_ENGINE : null)
  if (owner === null) await replaceDurably(join(directory, NAME_FILE), Buffer.from(`${name}\n`))
  else if (owner !== name) {
    throw new Error(
      `machine: ${directory} holds the data of ${owner}, not of ${name}. A cluster cannot change its state machine: set "machine" back, or start with an empty directory`,
    )
  }
}

async function readName(directory: string): Promise<string | null> {
  const stored = await readIfExists(join(directory, NAME_FILE))
  return stored === null ? null : Buffer.from(stored).toString().trim()
}
