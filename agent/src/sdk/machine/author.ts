/**
 * The public module `raft-nginx/machine`: everything that a state machine of your own can import.
 */

export type {
  Applied,
  CommittedEntry,
  Idempotency,
  Result,
  SnapshotView,
  StateMachine,
} from '../engine/state-machine.ts'
export { countApplied, Divergence, Gap, MachineDamaged } from '../engine/state-machine.ts'
export type {
  CommandContext,
  CreateMachine,
  DurableMachine,
  HostStatus,
  MachineHost,
  MemoryMachine,
  PlugInAnswer,
  PlugInPlace,
  Routes,
  WebApp,
} from './contract/api.ts'
export type { Caller, Env } from './contract/caller.ts'
export type {
  ActionContext,
  DefinedDatabaseMachine,
  ReadContext,
  RoutesContext,
  WriteContext,
} from './database/definition.ts'
export type { Database } from './database/sql-types.ts'
export { defineMachine } from './define.ts'
export type { DefinedMachine } from './definition.ts'
