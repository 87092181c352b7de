/**
 * The one ordered channel between the agent and a child process: each end calls functions that the other end offers.
 *
 *     const channel = new Channel<Theirs, Ours>(port, { offers: { query: key => … }, onError })
 *     const sites = await channel.call('list')       // resolves with a copy of the result
 *     channel.tell('changed', 7)                     // the same, without a reply
 *
 * Calls start in the order in which they were sent. Each message can carry a *preface*, which the other end sees first. With
 * it, one end keeps a copy of the other's state that is never older than the message.
 */
import type { Serializable } from 'node:child_process'
import { receivedError, type SentError, sentError } from '../pure/portable-errors.ts'
import type { Arguments, Calls, Offers } from './calls.ts'

/** Node's IPC with `serialization: 'advanced'`: a `ChildProcess`, or `process` in the child. Or else a `PipePort`. */
export interface Port {
  send(message: Serializable, onWritten: (error: Error | null) => void): boolean
  /** Only a `PipePort` tells the `weight`: the bytes of memory that the message counts as. */
  on(event: 'message', listener: (message: unknown, weight?: unknown) => void): unknown
}

export interface ChannelOptions<Ours> {
  readonly offers: Ours
  /** Gets the errors of `tell`, at either end, since no caller waits for them. */
  readonly onError: (error: unknown) => void
  /** Returns the preface of the next message. */
  readonly preface?: () => unknown
  readonly onPreface?: (preface: never) => void
  /** For another end that is not trusted. `onError` gets what it throws. */
  readonly check?: Check
}

/** Returns what may be used of a message. @param nameOfCall of this end's call that waits for the reply with this id */
export type Check = (message: unknown, nameOfCall: (id: number) => string | undefined) => Content

type Content =
  /** `id` is null if no reply is wanted. */
  | { readonly id: number | null; readonly name: string; readonly args: readonly unknown[] }
  | { readonly id: number; readonly value: unknown }
  | { readonly id: number; readonly error: SentError }

type Message = Content & { readonly preface?: unknown }

interface Waiting {
  readonly name: string
  resolve(value: never): void
  reject(error: Error): void
}

/** After so many messages the event loop gets a turn, however many the other end has sent. */
const MESSAGES_PER_TURN = 16
/** The memory of a call that is being served, besides its message, roughly. */
const CALL_BYTES = 1024

export class Channel<Theirs, Ours extends Offers<Ours>> implements Calls<Theirs> {
  readonly #port: Port
  readonly #options: ChannelOptions<Ours>
  readonly #waiting = new Map<number, Waiting>()
  readonly #received: { readonly message: unknown; readonly bytes: number }[] = []
  #heldBytes = 0
  #handledInTurn = 0
  #nextId = 0
  #unwritten = 0
  #isFull = false
  #closedWith: Error | null = null

  constructor(port: Port, options: ChannelOptions<Ours>) {
    this.#port = port
    this.#options = options
    port.on('message', (message, weight) => {
      if (this.#closedWith !== null) return
      const bytes = typeof weight === 'number' ? weight + CALL_BYTES : 0
      this.#heldBytes += bytes
      this.#received.push({ message, bytes })
      this.#handleReceived()
    })
  }

  /** The other end reads less than it is sent. What can be left out or sent later must not be sent now. */
  get isCongested(): boolean {
    return this.#isFull
  }

  /** Messages that have arrived, and wait for their turn. */
  get backlog(): number {
    return this.#received.length
  }

  /** The memory of the messages that wait or are being served, if the port tells their weight. */
  get heldBytes(): number {
    return this.#heldBytes
  }

  readonly call: Calls<Theirs>['call'] = (name, ...args) =>
    new Promise((resolve, reject) => {
      if (this.#closedWith !== null) throw this.#closedWith
      const id = this.#nextId++
      this.#send({ id, name, args })
      this.#waiting.set(id, { name, resolve, reject })
    })

  tell<Name extends keyof Theirs & string>(name: Name, ...args: Arguments<Theirs[Name]>): void {
    try {
      this.#send({ id: null, name, args })
    } catch (error) {
      this.#options.onError(error)
    }
  }

  /** Rejects all calls, also later ones, and starts none of the other end's. */
  close(error: Error): void {
    this.#closedWith ??= error
    this.#received.length = 0
    for (const { reject } of this.#waiting.values()) reject(error)
    this.#waiting.clear()
  }

  /** @throws if the content cannot be cloned */
  #send(content: Content): void {
    if (this.#closedWith !== null) return
    // A failed write means that the other process has ended, which the owner of the channel learns by itself.
    const hasRoom = this.#port.send({ preface: this.#options.preface?.(), ...content }, () => {
      if (--this.#unwritten === 0) this.#isFull = false
    })
    this.#unwritten++
    if (!hasRoom) this.#isFull = true
  }

  #handleReceived(): void {
    while (this.#closedWith === null && this.#handledInTurn < MESSAGES_PER_TURN) {
      const next = this.#received.shift()
      if (next === undefined) return
      if (this.#handledInTurn++ === 0) setImmediate(() => this.#nextTurn())
      void this.#checkAndHandle(next.message, next.bytes)
    }
  }

  #nextTurn(): void {
    this.#handledInTurn = 0
    this.#handleReceived()
  }

  /** A failed check is reported at once, so that the owner can close the channel before the next message. */
  async #checkAndHandle(message: unknown, bytes: number): Promise<void> {
    const { check, onError } = this.#options
    try {
      await this.#handle(
        check ? check(message, id => this.#waiting.get(id)?.name) : (message as Message),
      )
    } catch (error) {
      onError(error)
    } finally {
      this.#heldBytes -= bytes
    }
  }

  async #handle(message: Message): Promise<void> {
    this.#options.onPreface?.(message.preface as never)
    if ('name' in message) return this.#run(message.id, message.name, message.args)
    const waiting = this.#waiting.get(message.id)
    this.#waiting.delete(message.id)
    if ('error' in message) waiting?.reject(receivedError(message.error))
    else waiting?.resolve(message.value as never)
  }

  async #run(id: number | null, name: string, args: readonly unknown[]): Promise<void> {
    try {
      const value = await this.#options.offers[name as keyof Ours](...(args as never[]))
      if (id !== null) this.#send({ id, value })
    } catch (error) {
      if (id === null) throw error
      this.#send({ id, error: sentError(error) })
    }
  }
}
