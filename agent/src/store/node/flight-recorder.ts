import type { Input } from '../../raft/inputs-and-effects.ts'
import type { CoreImage } from '../../raft/state.ts'

/** A state of the Raft core, and all inputs since. */
export interface Recording {
  readonly image: CoreImage
  readonly inputs: readonly Input[]
}

/** Limits for one part of the recording. The recorder keeps the current part and the one before. */
const INPUTS_MAX = 2_000
const BYTES_MAX = 1024 * 1024
/** Counted for each entry besides its payload. Under load, entries are then dropped before the garbage collector promotes them. */
const ENTRY_BYTES = 8 * 1024

/**
 * Records the last inputs of the Raft core, so that a failed assertion in production can be
 * replayed. It keeps references to the inputs, and copies the core's state once for each part.
 */
export class FlightRecorder {
  #older: Recording | null = null
  #image: CoreImage | null = null
  #inputs: Input[] = []
  #bytes = 0

  /** @param image returns the state of the core before `input`; called once for each part */
  record(input: Input, image: () => CoreImage): void {
    if (this.#image === null || this.#inputs.length >= INPUTS_MAX || this.#bytes >= BYTES_MAX) {
      if (this.#image !== null) this.#older = { image: this.#image, inputs: this.#inputs }
      this.#image = image()
      this.#inputs = []
      this.#bytes = 0
    }
    this.#inputs.push(input)
    this.#bytes += payloadBytes(input)
  }

  /** Null before the first input. */
  recording(): Recording | null {
    if (this.#image === null) return null
    if (this.#older === null) return { image: this.#image, inputs: this.#inputs }
    return { image: this.#older.image, inputs: [...this.#older.inputs, ...this.#inputs] }
  }
}

function payloadBytes(input: Input): number {
  if (input.kind === 'propose') return sum(input.proposals)
  if (input.kind === 'loaded') return sum(input.entries)
  if (input.kind !== 'receive' || input.message.kind !== 'append-entries') return 0
  return sum(input.message.entries)
}

function sum(parts: readonly { readonly payload: Uint8Array }[]): number {
  let bytes = 0
  for (const { payload } of parts) bytes += ENTRY_BYTES + payload.length
  return bytes
}

/** A recording and the error that ended it, stored as JSON. Byte arrays and sets become objects with a tag. */
export interface FlightLog extends Recording {
  /** Version of the program. Another version may return other effects for the same inputs. */
  readonly version: string
  /** Message of the error that stopped the node. */
  readonly error: string
}

const TAG = '$'

export function encodeFlightLog(log: FlightLog): string {
  return JSON.stringify(log, (_key, value: unknown) => {
    if (value instanceof Uint8Array)
      return { [TAG]: 'bytes', of: Buffer.from(value).toString('base64') }
    if (value instanceof Set) return { [TAG]: 'set', of: [...value] }
    return value
  })
}

/** @throws SyntaxError if the text is not JSON */
export function decodeFlightLog(text: string): FlightLog {
  return JSON.parse(text, (_key, value: unknown) => {
    if (typeof value !== 'object' || value === null || !(TAG in value) || !('of' in value))
      return value
    if (value[TAG] === 'bytes') return new Uint8Array(Buffer.from(String(value.of), 'base64'))
    return new Set(value.of as unknown[])
  })
}
