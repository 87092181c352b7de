/** The state machine that runs plans on a real cluster. The headers of a request name its plan, and its runs report to observer.ts. */
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { fstatSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { createInterface } from 'node:readline'
import { Hono } from 'hono'
import { stream } from 'hono/streaming'
import { defineMachine } from 'raft-nginx/machine'
import { PLANNED_REJECTION } from './history.ts'
import type { Message } from './observer.ts'
import { failureOf, type RouteHost, runPlan, sharedPromises } from './run-plan.ts'

/** Later runs of an attempt in one process respond with 200, so that a faulty build does not repeat it a hundred times. */
const RUNS_MAX = 3

const runsByAttempt = new Map<string, number>()
const failed = new Set<string>()
const shared = sharedPromises()

/** One connection for each process. A note is in the kernel when `tell` returns, so a crash loses none. */
class Link {
  readonly #socket: Socket
  readonly #waiting = new Map<string, (answer: boolean) => void>()

  static async open(port: number): Promise<Link> {
    const socket = connect({ port, host: '127.0.0.1', noDelay: true })
    await once(socket, 'connect')
    const link = new Link(socket)
    await link.ask({ kind: 'hello', channel: fstatSync(3).ino })
    return link
  }

  constructor(socket: Socket) {
    this.#socket = socket
    createInterface({ input: socket }).on('line', line => {
      const { question, answer } = JSON.parse(line)
      this.#waiting.get(question)?.(answer)
      this.#waiting.delete(question)
    })
  }

  tell(message: Message, question?: string): void {
    const at = Number(process.hrtime.bigint() / 1000n)
    this.#socket.write(`${JSON.stringify({ ...message, at, question })}\n`)
  }

  ask(message: Message): Promise<boolean> {
    const question = randomUUID()
    this.tell(message, question)
    return new Promise(resolve => this.#waiting.set(question, resolve))
  }
}

async function respond(c, { commands, queries }, link: Link): Promise<Response> {
  const run = randomUUID()
  let streamed: (() => Promise<void>) | undefined
  const host: RouteHost = {
    command: (name, args) => commands[name](c, args),
    query: (name, args) => queries[name](c, args),
    hold: async point => void (await link.ask({ kind: 'hold', run, point })),
    waitUntil: work => c.executionCtx.waitUntil(work),
    stream(work) {
      streamed = work
    },
    shared(name, begin) {
      let isOwn = false
      const promise = shared(name, () => {
        isOwn = true
        return begin()
      })
      if (isOwn) return promise
      link.tell({ kind: 'joins', run, isWaiting: true })
      return promise.finally(() => link.tell({ kind: 'joins', run, isWaiting: false }))
    },
    note: event => link.tell({ kind: 'event', run, event }),
  }
  const attempt = c.req.header('X-Attempt')
  const plan = JSON.parse(c.req.header('X-Plan'))
  runsByAttempt.set(attempt, (runsByAttempt.get(attempt) ?? 0) + 1)
  if (runsByAttempt.get(attempt) > RUNS_MAX) plan.response = { status: 200 }
  link.tell({ kind: 'begin', run, attempt })
  const response = await runPlan(plan, c.req.param('request'), host)
  if ('error' in response) return response.error.getResponse()
  c.status(response.status)
  c.header('Content-Type', response.contentType)
  if (streamed === undefined) return c.body(response.body)
  return stream(c, async out => {
    // Nobody reads the response of a request that has moved, and the plan must still come to its end.
    void out.write(response.body)
    await streamed().catch(() => {})
  })
}

/** @param port of the observer @param version makes the code differ */
export function machineOf(port: number, version: number) {
  let opening: Promise<Link> | null = null
  const link = () => {
    opening ??= Link.open(port)
    return opening
  }
  return defineMachine({
    name: 'promises',
    migrations: [
      `CREATE TABLE stored (row TEXT NOT NULL, request TEXT NOT NULL, id TEXT NOT NULL, attempt TEXT);
       CREATE INDEX by_request ON stored (request)`,
    ],
    public: ['/plan', '/version', '/click'],
    async authenticate({ headers: { 'x-token': token } }) {
      if (token === undefined) return null
      if (token === 'guest') return { name: randomUUID() }
      if (await (await link()).ask({ kind: 'token', token })) return { name: token }
      throw new Error('the token has expired')
    },
    commands: {
      write(db, args, { caller, reject }) {
        const failure = failureOf(args, failed)
        if (failure === 'rejection') reject(PLANNED_REJECTION, { status: 409 })
        if (failure === 'throw') throw new Error('a planned failure')
        const row = randomUUID()
        const attempt = caller.headers['x-attempt'] ?? null
        db.prepare('INSERT INTO stored VALUES (?, ?, ?, ?)').run(
          row,
          args.request,
          args.id,
          attempt,
        )
        return row
      },
    },
    queries: {
      rows: (db, { request }) =>
        db.prepare('SELECT row FROM stored WHERE request = ? ORDER BY rowid').pluck().all(request),
      all: (db, { trial }) =>
        db.prepare('SELECT * FROM stored WHERE request GLOB ? ORDER BY rowid').all(`${trial}-*`),
    },
    routes: calls =>
      new Hono()
        .all('/plan/:request', async c => respond(c, calls, await link()))
        .get('/click', async c => c.text(await calls.commands.write(c, { request: '', id: '' })))
        .get('/version', async c => (await link()) && c.json(version)),
  })
}
