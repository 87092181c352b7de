import type { TimerAttempt } from '../shared/handler-note.ts'
import type { Loaded, Snapshot } from '../shared/protocol.ts'
import type { Server } from './server.ts'

/** A state machine in its process, wherever it keeps its state. */
export interface LoadedMachine {
  readonly description: Loaded
  /** Makes the machine follow the head, for `ProcessEnd.follow`. @returns the server of its requests */
  follow(snapshot: Snapshot, culprit?: TimerAttempt): Server
  /** This is called when the view has changed. */
  wake?(): void
}
