/** Clients that write when they are told to, whether or not earlier writes are answered. They follow redirects, and repeat nothing. */

import { connect, type Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseAnswer } from '../load/http-loop.ts'

/** The status of a write that has got no response. */
const UNANSWERED = 0
/** If so many writes are under way, further ones wait in the load generator. */
const WRITES_MAX = 6_000
const DRAIN_MS_MAX = 30_000
const DRAIN_STEP_MS = 20
const REDIRECT = 307
const REDIRECTED_PORT = /\r\nlocation: *http:\/\/[^/:]+:(\d+)/i

export interface Sample {
  readonly status: number
  /** from the time at which the write was due */
  readonly ms: number
  /** from the time at which it was sent, without the time that it waited in the load generator */
  readonly sentMs: number
}

type OnResponse = (status: number, text: string) => void

/** Keepalive connections to one port, each with one request at a time. A request that finds none idle opens one. */
class Connections {
  readonly #port: number
  readonly #idle: Socket[] = []
  /** all open connections; null while one is idle */
  readonly #waiting = new Map<Socket, OnResponse | null>()

  constructor(port: number) {
    this.#port = port
  }

  send(request: Buffer, onResponse: OnResponse): void {
    let socket = this.#idle.pop()
    while (socket !== undefined && !socket.writable) socket = this.#idle.pop()
    socket ??= this.#open()
    this.#waiting.set(socket, onResponse)
    socket.write(request)
  }

  /** Requests that are under way end without a response. */
  close(): void {
    for (const socket of this.#waiting.keys()) socket.destroy()
  }

  #open(): Socket {
    const socket = connect({ host: '127.0.0.1', port: this.#port, noDelay: true })
    let text = ''
    socket.on('data', bytes => {
      text += bytes.toString('latin1')
      const response = parseAnswer(text)
      if (response === null) return
      const whole = text
      text = ''
      const onResponse = this.#waiting.get(socket)
      this.#waiting.set(socket, null)
      if (response.closing) socket.destroy()
      else this.#idle.push(socket)
      onResponse?.(response.status, whole)
    })
    socket.on('error', () => undefined)
    socket.on('close', () => {
      const onResponse = this.#waiting.get(socket)
      this.#waiting.delete(socket)
      onResponse?.(UNANSWERED, '')
    })
    return socket
  }
}

export class Clients {
  readonly #port: number
  readonly #requests: readonly Buffer[]
  readonly #connections = new Map<number, Connections>()
  /** when each write was due; those before `#next` have been sent */
  #dueMs: number[] = []
  #next = 0
  #underWay = 0
  #sent = 0
  #samples: Sample[] = []
  /** Called at the end of each write. */
  onAnswer: () => void = () => undefined

  /** @param requests are sent in turn */
  constructor(port: number, requests: readonly Buffer[]) {
    this.#port = port
    this.#requests = requests
  }

  /** Writes that are due, but have not been sent. */
  get waiting(): number {
    return this.#dueMs.length - this.#next
  }

  ask(dueMs: number): void {
    this.#dueMs.push(dueMs)
    this.#sendDue()
  }

  /** The writes that have ended since the last call. */
  take(): Sample[] {
    const taken = this.#samples
    this.#samples = []
    return taken
  }

  /** Drops the writes that have not been sent. */
  forget(): void {
    this.#dueMs = []
    this.#next = 0
  }

  /** Resolves when all writes have ended. Those that take too long count as unanswered. */
  async drain(): Promise<void> {
    const endMs = performance.now() + DRAIN_MS_MAX
    while (this.#underWay > 0) {
      if (performance.now() > endMs) this.close()
      await sleep(DRAIN_STEP_MS)
    }
  }

  close(): void {
    this.forget()
    this.onAnswer = () => undefined
    for (const each of this.#connections.values()) each.close()
  }

  #sendDue(): void {
    while (this.waiting > 0 && this.#underWay < WRITES_MAX)
      this.#send(this.#dueMs[this.#next++] ?? 0)
  }

  #send(dueMs: number): void {
    const request = this.#requests[this.#sent++ % this.#requests.length] as Buffer
    const sentAtMs = performance.now()
    const onResponse: OnResponse = (status, text) => {
      const port = status === REDIRECT ? REDIRECTED_PORT.exec(text)?.[1] : undefined
      if (port !== undefined) {
        this.#connectionsTo(Number(port)).send(request, onResponse)
        return
      }
      const now = performance.now()
      this.#samples.push({ status, ms: now - dueMs, sentMs: now - sentAtMs })
      this.#underWay--
      this.onAnswer()
      this.#sendDue()
    }
    this.#underWay++
    this.#connectionsTo(this.#port).send(request, onResponse)
  }

  #connectionsTo(port: number): Connections {
    const connections = this.#connections.get(port) ?? new Connections(port)
    this.#connections.set(port, connections)
    return connections
  }
}
