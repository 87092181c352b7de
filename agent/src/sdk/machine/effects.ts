/**
 * The guard against timers and network calls in the author's handlers, for both kinds of state machine. It also sees what a promise or a
 * timer of a handler does later, and functions that the machine has kept since it loaded.
 *
 *     run           what runs                                            a network call
 *     first         a command in memory, on the leader                   is noted
 *     repeated      that command in a replay or a deployment's checks    is noted, and fails
 *     transaction   a command, query or migration with a database        is noted; the global `fetch` throws instead
 *
 * Only a machine's own process calls `watchEffects`. In `test()` nothing is noted, and only the global `fetch` throws.
 */

import { type AsyncHook, createHook, executionAsyncResource } from 'node:async_hooks'
import dgram from 'node:dgram'
import { Agent, type ClientRequest } from 'node:http'
import { Socket } from 'node:net'

export type Effect = 'timer' | 'network'
type Run = 'first' | 'repeated' | 'transaction'

/** A listener's methods must not throw: an error in an async hook ends the process. */
export interface EffectListener {
  /** This is called once for each kind of effect, inside the author's call. */
  onEffect(effect: Effect): void
  /** These are called around each callback that a handler has left behind, such as that of a timer. */
  beforeCallback?(): void
  afterCallback?(): void
}

/** The error of a network call in a repetition. It is intended, so it is not listed among a machine's errors. */
export class NotRepeated extends Error {
  constructor() {
    super('a command that runs again does not use the network')
  }
}

/** What the handlers of this process have done so far. */
export const effects: Set<Effect> = new Set()

let hook: AsyncHook | null = null
let listener: EffectListener | null = null
let running: Run | null = null
/** The running handler has made a network call. The timers inside such a call are not the machine's. */
let hasCalledOut = false
/** The run from which a promise, timer or socket descends. Null until a handler has made one: the hook slows all promises. */
let origins: WeakMap<object, Run> | null = null
/** The global `fetch` from before the present transaction. */
let outerFetch: typeof fetch

export function setEffectListener(given: EffectListener): void {
  listener = given
}

/** A time limit skips the `finally` here. So it must be inside `act`, or `endRun` must follow it. */
export function guardedRun<Result>(run: Run, act: () => Result): Result {
  hook?.enable()
  running = run
  hasCalledOut = false
  if (run === 'transaction' && globalThis.fetch !== refuseFetch) {
    outerFetch = globalThis.fetch
    globalThis.fetch = refuseFetch
  }
  try {
    return act()
  } finally {
    endRun()
  }
}

export function endRun(): void {
  if (globalThis.fetch === refuseFetch) globalThis.fetch = outerFetch
  running = null
  if (origins === null) hook?.disable()
}

function refuseFetch(): never {
  throw new Error(
    "a command, query or migration cannot fetch; do that in an action, which a command starts with after(0, 'name', args)",
  )
}

function currentRun(): Run | undefined {
  return running ?? origins?.get(executionAsyncResource())
}

function note(effect: Effect): void {
  if (effects.has(effect)) return
  effects.add(effect)
  listener?.onEffect(effect)
}

/** Call it once, before any code of the user. */
export function watchEffects(): void {
  const isLeftBehind = (): boolean => running === null && currentRun() !== undefined
  hook = createHook({
    init(_id, type, _trigger, resource) {
      const run = currentRun()
      // The synchronous functions of `crypto` make such resources too.
      if (run === undefined || type.endsWith('REQUEST')) return
      origins ??= new WeakMap()
      origins.set(resource, run)
      const isTimer = type === 'Timeout' || type === 'Immediate'
      if (isTimer && running !== null && !hasCalledOut) note('timer')
    },
    before() {
      if (isLeftBehind()) listener?.beforeCallback?.()
    },
    after() {
      if (isLeftBehind()) listener?.afterCallback?.()
    },
  })
  guardNetwork()
}

type Real = (...args: unknown[]) => unknown

function guard(
  owner: object,
  name: string,
  inRepetition: (call: { real: Real; self: unknown }, ...args: never[]) => unknown,
): void {
  const guarded = new Proxy(Reflect.get(owner, name) as Real, {
    apply(real, self, args: never[]) {
      const run = currentRun()
      if (run !== undefined) note('network')
      hasCalledOut = true
      return run === 'repeated' ? inRepetition({ real, self }, ...args) : real.apply(self, args)
    },
  })
  Reflect.set(owner, name, guarded)
}

function guardNetwork(): void {
  // The real function still reads its arguments, for which it may draw random values.
  guard(globalThis, 'fetch', ({ real }, input: unknown, init?: RequestInit) =>
    real(input, { ...init, signal: AbortSignal.abort(new NotRepeated()) }),
  )
  guard(Socket.prototype, 'connect', ({ self }) => failing(self as Socket))
  // An agent would use a connection that it has kept open.
  guard(Agent.prototype, 'addRequest', (_, request: ClientRequest) =>
    request.onSocket(failing(new Socket())),
  )
  guard(dgram.Socket.prototype, 'send', () => {})
}

/** Makes the socket fail as if its connection were refused. */
function failing(socket: Socket): Socket {
  setImmediate(() => socket.destroy(new NotRepeated()))
  return Object.assign(socket, { connecting: true })
}
