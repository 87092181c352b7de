/** Collects the errors and the `console` lines of the user's code, for `machine show`. */
import { Console } from 'node:console'
import { SourceMap } from 'node:module'
import type { Writable } from 'node:stream'
import { inspect } from 'node:util'
import { NotRepeated } from '../../../../machine/effects.ts'
import { messageWithCauses } from '../../../../shared/lib/error-message.ts'
import { parsedOrNull } from '../../../../shared/lib/parsed-or-null.ts'
import type { ConsoleLine } from '../../../../shared/model/machines.ts'
import type { Failure, Report } from '../shared/protocol.ts'
import { realTime } from './real-clocks.ts'

/** The name of the user's bundle in stack traces. */
export const BUNDLE_NAME = 'deployed-bundle.mjs'
const FRAME = /deployed-bundle\.mjs:(\d+):(\d+)/g
const CHARS_MAX = 500
/** For each list, between two reports. */
const ITEMS_MAX = 50

export class Output {
  /** Above 0 while the code runs something that it has run before. */
  repetitions = 0
  /** The bundle's source map, as JSON. */
  mapText = ''
  /** Hides the module's secrets. */
  mask = (text: string): string => text
  #map: SourceMap | null = null
  #errors: Failure[] = []
  #lines: ConsoleLine[] = []

  get hasErrors(): boolean {
    return this.#errors.length > 0
  }

  get hasNews(): boolean {
    return this.hasErrors || this.#lines.length > 0
  }

  /** Replaces the global `console`. */
  captureConsole(): void {
    // No real stream: one that the time limit interrupts in a write never writes again.
    const stdout = {
      write: (text: string) =>
        add(this.#lines, { time: realTime(), text: this.mask(text).trimEnd().slice(0, CHARS_MAX) }),
    } as unknown as Writable
    const own = new Console({ stdout, colorMode: false, ignoreErrors: false })
    for (const [name, print] of Object.entries(own)) {
      if (typeof print !== 'function') continue
      Reflect.set(console, name, (...args: unknown[]) => {
        if (this.repetitions > 0) return
        // Hono reports the error of a route in this way.
        if (name === 'error' && args.length === 1 && args[0] instanceof Error)
          this.addError('route', args[0])
        else print(...args)
      })
    }
  }

  addError(part: string, thrown: unknown): void {
    if (thrown instanceof NotRepeated) return
    add(this.#errors, { time: realTime(), part, ...this.#describe(thrown) })
  }

  /** For an operator, such as `TypeError: who is undefined (seats.ts:12)`. */
  textOf(thrown: unknown): string {
    const { message, at } = this.#describe(thrown)
    return at === null ? message : `${message} (${at})`
  }

  take(): Pick<Report, 'errors' | 'lines'> {
    return { errors: this.#errors.splice(0), lines: this.#lines.splice(0) }
  }

  /** Any value can be thrown, also one whose getters throw. */
  #describe(thrown: unknown): Pick<Failure, 'message' | 'at'> {
    const message = parsedOrNull(() => {
      if (!(thrown instanceof Error)) return typeof thrown === 'string' ? thrown : inspect(thrown)
      return `${thrown.name === 'Error' ? '' : `${thrown.name}: `}${messageWithCauses(thrown)}`
    })
    return {
      message: this.mask(message ?? 'a value that cannot be printed').slice(0, CHARS_MAX),
      at: parsedOrNull(() => this.#lineOf(thrown)),
    }
  }

  /** The innermost call that is not in a library. */
  #lineOf(thrown: unknown): string | null {
    if (!(thrown instanceof Error)) return null
    this.#map ??= new SourceMap(JSON.parse(this.mapText))
    for (const [, line, column] of String(thrown.stack).matchAll(FRAME)) {
      const entry = this.#map.findEntry(Number(line) - 1, Number(column) - 1)
      if (!('originalSource' in entry) || entry.originalSource.includes('node_modules/')) continue
      return `${entry.originalSource.slice(-CHARS_MAX)}:${entry.originalLine + 1}`
    }
    return this.#lineOf(thrown.cause)
  }
}

function add<Item>(list: Item[], item: Item): void {
  if (list.push(item) > ITEMS_MAX) list.shift()
}

export const output: Output = new Output()

/** Runs code whose `console` lines are repetitions. */
export function muted<Result>(act: () => Result): Result {
  output.repetitions++
  try {
    return act()
  } finally {
    output.repetitions--
  }
}

/** Like `muted`, until the promise has settled. */
export function mutedUntil<Result>(act: () => Promise<Result>): Promise<Result> {
  output.repetitions++
  return act().finally(() => output.repetitions--)
}
