/** The server to which machine.ts reports. It records each run of a route, and keeps routes at their holds. */
import { once } from 'node:events'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { createInterface } from 'node:readline'
import type { Owner } from '../../whole-cluster/harness.ts'
import type { RouteEvent, Run } from './history.ts'

export type Message =
  /** `channel` is the inode of the process's channel to its agent. In a sandbox it knows neither its node nor its process id. */
  | { readonly kind: 'hello'; readonly channel: number }
  | { readonly kind: 'token'; readonly token: string }
  | { readonly kind: 'begin'; readonly run: string; readonly attempt: string }
  | { readonly kind: 'event'; readonly run: string; readonly event: RouteEvent }
  | { readonly kind: 'hold'; readonly run: string; readonly point: string }
  /** The run awaits a promise that another has begun. */
  | { readonly kind: 'joins'; readonly run: string; readonly isWaiting: boolean }

type Place = Pick<Run, 'node' | 'isOnVoter'>

interface ObservedRun extends Run {
  readonly events: Run['events'][number][]
  readonly socket: Socket
  hasJoined: boolean
}

/** The clock of a history, in µs. All processes of a host share it. */
export function now(): number {
  return Number(process.hrtime.bigint() / 1000n)
}

/** The runs of one attempt. */
export class Observed {
  readonly runs: ObservedRun[] = []
  /** The closed holds, each with the runs that wait there. */
  readonly #holds: Map<string, (() => void)[]>

  constructor(holds: readonly string[]) {
    this.#holds = new Map(holds.map(point => [point, []]))
  }

  /** Each run has finished or lost its process. */
  get isIdle(): boolean {
    return this.runs.every(run => run.events.at(-1)?.kind === 'finished' || run.socket.destroyed)
  }

  get hasJoined(): boolean {
    return this.runs.some(run => run.hasJoined)
  }

  /** @param point default: any */
  isHeld(point?: string): boolean {
    return [...this.#holds].some(([at, waiting]) => at === (point ?? at) && waiting.length > 0)
  }

  /** It stays open for later runs. @param point default: all */
  open(point?: string): void {
    for (const at of point === undefined ? [...this.#holds.keys()] : [point]) {
      for (const goOn of this.#holds.get(at) ?? []) goOn()
      this.#holds.delete(at)
    }
  }

  arrive(point: string, goOn: () => void): void {
    const waiting = this.#holds.get(point)
    if (waiting === undefined) goOn()
    else waiting.push(goOn)
  }
}

export class Observer {
  /** By the id of the attempt. */
  readonly attempts = new Map<string, Observed>()
  readonly expiredTokens = new Set<string>()
  readonly #runs = new Map<string, ObservedRun>()
  readonly #placeOf: (channel: number) => Place

  constructor(placeOf: (channel: number) => Place) {
    this.#placeOf = placeOf
  }

  /** @returns its port */
  async listen(owner: Owner): Promise<number> {
    const server = createServer({ noDelay: true }, socket => this.#serve(socket.unref()))
    await once(server.listen(0, '127.0.0.1'), 'listening')
    owner.teardown(() => void server.close())
    return (server.address() as AddressInfo).port
  }

  #serve(socket: Socket): void {
    let place: Place
    // A process that is killed resets its connection.
    const lines = createInterface({ input: socket }).on('error', () => {})
    socket.on('error', () => {})
    lines.on('line', line => {
      const message: Message & { at: number; question?: string } = JSON.parse(line)
      const { at, question } = message
      const reply = (answer = true) => socket.write(`${JSON.stringify({ question, answer })}\n`)
      if (message.kind === 'hello') {
        place = this.#placeOf(message.channel)
        return reply()
      }
      if (message.kind === 'token') return reply(!this.expiredTokens.has(message.token))
      if (message.kind === 'begin') {
        const { attempt } = message
        const run = { ...place, attempt, beganAt: at, events: [], socket, hasJoined: false }
        this.#runs.set(message.run, run)
        return this.attempts.get(attempt).runs.push(run)
      }
      const run = this.#runs.get(message.run)
      if (message.kind === 'event') return run.events.push({ ...message.event, at })
      if (message.kind === 'joins') return Object.assign(run, { hasJoined: message.isWaiting })
      return this.attempts.get(run.attempt).arrive(message.point, reply)
    })
  }
}
