/** Collects the errors and the `console` lines of the user's code, for `machine logs` and `machine show`. */

import { Console } from 'node:console'
import type { Writable } from 'node:stream'
import { inspect } from 'node:util'
import { messageWithCauses } from '../../lib/pure/error-message.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { NotRepeated } from '../../sdk/machine/effects.ts'
import { LOG_CHARS_MAX } from '../../types/machine-logs.ts'
import { REPORTED_LINES_MAX } from '../shared/handler-note.ts'
import type { Failure, OutputLine, Report } from '../shared/protocol.ts'
import { realTime } from './real-clocks.ts'
import { noteLine, runningHandler } from './running-handler.ts'
import { Stacks } from './stacks.ts'

/** The longest text of an error in `machine show`. */
const CHARS_MAX = 500
/** At most this many errors are kept between two reports. */
const ERRORS_MAX = 50
/** The name of the running handler says more than these parts do. */
const PARTS_OF_HANDLERS = ['command', 'apply', 'query', 'route']

export class Output {
  /** This is above 0 while the code runs something that it has run before. */
  repetitions = 0
  /** What runs outside handlers, such as `migrations`. */
  work: string | null = null
  readonly stacks: Stacks = new Stacks()
  /** Hides the state machine's secrets. */
  mask = (text: string): string => text
  #errors: Failure[] = []
  readonly #lines: Record<OutputLine['kind'], OutputLine[]> = { console: [], error: [] }
  #lineCount = 0

  get hasErrors(): boolean {
    return this.#errors.length > 0
  }

  get hasNews(): boolean {
    return this.hasErrors || this.#lines.console.length > 0
  }

  /** Replaces the global `console`. */
  captureConsole(): void {
    // No real stream: one that the time limit interrupts in a write never writes again.
    const stdout = {
      write: (text: string) => {
        const translated = parsedOrNull(() => this.stacks.translate(text)) ?? text
        this.#addLine('console', runningHandler()?.name ?? this.work, translated)
      },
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
    add(this.#errors, { time: realTime(), part, ...this.#describe(thrown) }, ERRORS_MAX)
    const handler = PARTS_OF_HANDLERS.includes(part) ? runningHandler()?.name : null
    const frames = parsedOrNull(() => this.stacks.framesOf(thrown)) ?? ''
    // A long message leaves room for the stack.
    const message = this.#messageOf(thrown).slice(0, LOG_CHARS_MAX / 2)
    this.#addLine('error', handler ?? part, message + frames)
  }

  /** Adds a line of our own to those of `console`. */
  addNote(handler: string, text: string): void {
    this.#addLine('console', handler, text)
  }

  /** Describes an error for an operator, as in `TypeError: who is undefined (seats.ts:12)`. */
  textOf(thrown: unknown): string {
    const { message, at } = this.#describe(thrown)
    return at === null ? message : `${message} (${at})`
  }

  take(): Pick<Report, 'errors' | 'lines'> {
    const lines = [...this.#lines.console.splice(0), ...this.#lines.error.splice(0)]
    return { errors: this.#errors.splice(0), lines }
  }

  #addLine(kind: OutputLine['kind'], handler: string | null, given: string): void {
    const whole = this.mask(given).trimEnd()
    // A slice alone would keep the whole text in memory.
    const text =
      whole.length > LOG_CHARS_MAX
        ? structuredClone(`${whole.slice(0, LOG_CHARS_MAX - 1)}…`)
        : whole
    const line = {
      number: ++this.#lineCount,
      time: realTime(),
      // The name of a route is a part of its path.
      handler: handler && this.mask(handler),
      kind,
      text,
    }
    add(this.#lines[kind], line, REPORTED_LINES_MAX[kind])
    noteLine(line)
  }

  #describe(thrown: unknown): Pick<Failure, 'message' | 'at'> {
    return {
      message: this.#messageOf(thrown).slice(0, CHARS_MAX),
      at: parsedOrNull(() => this.stacks.lineOf(thrown))?.slice(-CHARS_MAX) ?? null,
    }
  }

  /** Any value can be thrown, also one whose getters throw. */
  #messageOf(thrown: unknown): string {
    const message = parsedOrNull(() => {
      if (!(thrown instanceof Error)) return typeof thrown === 'string' ? thrown : inspect(thrown)
      return `${thrown.name === 'Error' ? '' : `${thrown.name}: `}${messageWithCauses(thrown)}`
    })
    return this.mask(message ?? 'a value that cannot be printed')
  }
}

function add<Item>(list: Item[], item: Item, max: number): void {
  if (list.push(item) > max) list.shift()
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

/** Works like `muted`, and stays muted until the promise has settled. */
export function mutedUntil<Result>(act: () => Promise<Result>): Promise<Result> {
  output.repetitions++
  return act().finally(() => output.repetitions--)
}
