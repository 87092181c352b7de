/** The module of an author, as the checks use it. */

import { createHash } from 'node:crypto'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { asNodeId, type Identity } from '../../../../src/raft/types.ts'
import type { StateMachine } from '../../../../src/sdk/engine/state-machine.ts'
import type { PlugInAnswer } from '../../../../src/sdk/machine/contract/api.ts'
import {
  asStateMachine,
  importEngine,
  instanceFrom,
} from '../../../../src/store/engines/attached/load.ts'

/** What a module exports for these checks, besides `createMachine`. */
export interface Samples {
  /** commands of every kind, including rejected ones */
  readonly samples: readonly Uint8Array[]
  /** queries that show the state; required for state machines with files of their own */
  readonly queries: readonly Uint8Array[]
}

const NOTHING = new Uint8Array(0)

type Machine = StateMachine<Uint8Array, PlugInAnswer>

export interface Instance {
  readonly machine: Machine
  /** False for a MemoryMachine. */
  readonly hasOwnFiles: boolean
  /**
   * Hash of the state: of the answers to the queries, and of the snapshot of a MemoryMachine.
   * Hexadecimal.
   */
  digest(): Promise<string>
}

/** A module. Each `create` returns a new state machine. */
export class Subject {
  readonly path: string
  readonly #exports: unknown
  readonly data: Samples

  private constructor(path: string, exports: unknown, data: Samples) {
    this.path = path
    this.#exports = exports
    this.data = data
  }

  /** @throws Error for the author if the module has no samples */
  static async load(path: string): Promise<Subject> {
    const exports = await importEngine(path)
    const { samples = definedSamples(path, exports), queries = [] } = exports as Partial<Samples>
    if (!areBytes(samples) || samples.length === 0) {
      throw new Error(
        `${path} needs samples, which are commands of every kind: in defineMachine, or exported as Uint8Array[]`,
      )
    }
    if (!areBytes(queries)) throw new Error(`queries of ${path} must be Uint8Array[]`)
    return new Subject(path, exports, { samples, queries })
  }

  /** Creates a state machine in `directory`, which is created, too; null: in memory. */
  create(directory: string | null): Instance {
    if (directory !== null) mkdirSync(directory, { recursive: true })
    const instance = instanceFrom(this.path, this.#exports, { directory })
    const machine = asStateMachine(instance, { directory }) as Machine
    const { queries } = this.data
    if ('storage' in instance && queries.length === 0) {
      throw new Error(`${this.path} must export queries that show its state, as Uint8Array[]`)
    }
    const digest = async (): Promise<string> => {
      const hash = createHash('sha256')
      if (!('storage' in instance)) hash.update(instance.snapshot())
      for (const query of queries.length > 0 ? queries : [NOTHING]) {
        hash.update(await answerTo(machine, query))
      }
      return hash.digest('hex')
    }
    return { machine, digest, hasOwnFiles: 'storage' in instance }
  }
}

/** The samples of the short form. */
function definedSamples(path: string, exports: unknown): unknown {
  if ('createMachine' in (exports as object)) return undefined
  return (instanceFrom(path, exports, { directory: null }) as Partial<Samples>).samples
}

export function identityOf(node: string): Identity {
  return {
    clusterId: 'conformance',
    nodeId: asNodeId(node),
    incarnation: `of ${node}`.replace(' ', '-'),
  }
}

export function within(directory: string, name: string): string {
  return join(directory, name)
}

/** A state machine may throw for a query that it does not know. */
async function answerTo(machine: Machine, query: Uint8Array): Promise<Uint8Array> {
  try {
    return (await machine.query(query)).value
  } catch (error) {
    return Buffer.from(`thrown: ${error}`)
  }
}

function areBytes(value: unknown): value is readonly Uint8Array[] {
  return Array.isArray(value) && value.every(each => each instanceof Uint8Array)
}
