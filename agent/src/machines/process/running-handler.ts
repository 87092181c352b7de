/**
 * Writes the note of ../shared/handler-note.ts. The runner and the steps of routes say when their handlers begin and end.
 * Code that goes on after it has waited for something else, such as `fetch`, is traced with Node's asynchronous hooks. Those
 * slow down every promise, so a busy process does without them.
 */
import { createHook, executionAsyncResource } from 'node:async_hooks'
import { writeSync } from 'node:fs'
import { latin1 } from '../../lib/os/buffers.ts'
import * as cbor from '../../sdk/machine/cbor/format.ts'
import { type Handler, NOTE_BYTES_MAX, NOTED_LINES_BYTES } from '../shared/handler-note.ts'
import type { OutputLine } from '../shared/protocol.ts'
import { realNow } from './real-clocks.ts'

/** In each period of `MS`, at most `CALLBACKS_MAX` callbacks are traced. Then the hook is off until the next period. */
const TRACING = { CALLBACKS_MAX: 10_000, MS: 5_000 }
/** If a process has ended without a note of its handler, the next process traces all callbacks for this time, to find the culprit. */
const SEARCH_MS = 30_000

let fd: number | null = null
let written: Handler | null = null
/** The handler of the last `noteRunning`. It takes precedence over a handler that the hook has traced. */
let declared: Handler | null = null
/** Lists, for each callback that is under way, the handler that has scheduled it. */
const traced: (Handler | undefined)[] = []
const origins = new WeakMap<object, Handler>()
/** Where the next line goes, after the note. */
let lineOffset = 0
let budget = { callbacks: 0, endsAt: 0 }

const hook = createHook({
  init(_id, _type, _trigger, resource) {
    if (written !== null) origins.set(resource, written)
  },
  before() {
    // An error in a hook ends the process, and a handler may have replaced the methods of arrays.
    traced[traced.length] = origins.get(executionAsyncResource())
    if (--budget.callbacks < 0 && !renewBudget()) {
      hook.disable()
      traced.length = 0
    }
    write()
  },
  after() {
    if (traced.length > 0) traced.length--
    write()
  },
})

export function writeNotesTo(descriptor: number): void {
  fd = descriptor
}

/** @param handler runs from now on; null: it has returned */
export function noteRunning(handler: Handler | null): void {
  declared = handler
  write()
}

export function runningHandler(): Handler | null {
  return declared ?? traced[traced.length - 1] ?? null
}

/** Saves a line for the case that the process ends before its next report. It overwrites the oldest ones. */
export function noteLine(line: OutputLine): void {
  if (fd === null) return
  try {
    const bytes = Buffer.from(`\n${JSON.stringify(line)}\n`)
    if (lineOffset + bytes.length > NOTED_LINES_BYTES) lineOffset = 0
    lineOffset += writeSync(fd, bytes, 0, bytes.length, NOTE_BYTES_MAX + lineOffset)
  } catch {
    // The report has the line too.
  }
}

/** Runs a handler that may go on asynchronously. */
export function runTraced<Value>(handler: Handler, start: () => Value): Value {
  const outer = declared
  if (renewBudget()) hook.enable()
  noteRunning(handler)
  try {
    return start()
  } finally {
    noteRunning(outer)
  }
}

export function traceEverything(): void {
  budget = { callbacks: Number.POSITIVE_INFINITY, endsAt: realNow() + SEARCH_MS }
  setTimeout(() => {
    budget.callbacks = 0
  }, SEARCH_MS)
  hook.enable()
}

/** Reads the name that `encodeCall` puts first. A state machine with a format of its own has no names. */
export function nameOfCall(kind: 'command' | 'query', call: Uint8Array): string {
  const length = (call[1] ?? 0) - cbor.TEXT
  if (call[0] !== cbor.MAP + 1 || length < 1 || length > cbor.SHORT_MAX + 1) return kind
  const name =
    length > cbor.SHORT_MAX ? call.subarray(3, 3 + (call[2] ?? 0)) : call.subarray(2, 2 + length)
  return `${kind} ${latin1(name)}`
}

function renewBudget(): boolean {
  const now = realNow()
  if (now < budget.endsAt) return false
  budget = { callbacks: TRACING.CALLBACKS_MAX, endsAt: now + TRACING.MS }
  return true
}

function write(): void {
  const handler = runningHandler()
  if (handler === written || fd === null) return
  written = handler
  try {
    writeSync(fd, `${JSON.stringify(handler)}\n`, 0)
  } catch {
    // The handler can run without its note.
  }
}
