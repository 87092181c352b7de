/** Visitors who never try a request again, for the tests of restarts. Each command has a name, so a doubled one shows. */
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { type IncomingMessage, type RequestOptions, request } from 'node:http'
import { createInterface } from 'node:readline'
import { text as textOf } from 'node:stream/consumers'
import { setTimeout as pause } from 'node:timers/promises'
import type { Test } from 'tap'
import { until } from '../../../scripts/lib/until.ts'

export const MARKS_SOURCE = `import { Hono } from 'hono'
import { streamSSE } from 'hono/streaming'
import { defineMachine } from 'raft-nginx/machine'
const pause = c => new Promise(resolve => setTimeout(resolve, Number(c.req.query('ms') ?? 0)))
export default defineMachine({
  name: 'marks',
  migrations: ['CREATE TABLE marks (name TEXT)'],
  public: ['mark', 'count', 'names', 'me', '/route'],
  commands: { mark: (db, { name }) => { db.prepare('INSERT INTO marks VALUES (?)').run(name) } },
  queries: {
    count: db => db.prepare('SELECT count(*) FROM marks').pluck().get(),
    names: db => db.prepare('SELECT name FROM marks').pluck().all(),
    me: (_db, _args, { caller }) => [caller.address, caller.user, caller.isVisitor],
  },
  routes: ({ commands }) => new Hono()
    .post('/route/echo', async c => c.body(await c.req.arrayBuffer()))
    .post('/route/events', c => streamSSE(c, async stream => {
      while (!stream.aborted) {
        await stream.writeSSE({ data: 'tick' })
        await stream.sleep(100)
      }
    }))
    .all('/route/ticks', c => streamSSE(c, async stream => {
      for (let n = 1; n <= 6; n++) {
        await stream.writeSSE({ data: 'tick ' + n })
        await stream.sleep(500)
      }
    }))
    .all('/route/later', c => {
      const name = c.req.header('X-Name')
      c.executionCtx.waitUntil(pause(c).then(() => commands.mark(c, { name })))
      return c.text('soon')
    })
    .get('/route/broken', c => {
      const start = controller => {
        controller.enqueue(new TextEncoder().encode('data: half\\n\\n'))
        setTimeout(() => controller.error(new Error('broken')), 200)
      }
      return c.body(new ReadableStream({ start }), 200, { 'Content-Type': c.req.header('Accept') })
    })
    .get('/route/check', async c => {
      const name = c.req.header('X-Name')
      if (!name) return c.body(null, 403)
      await commands.mark(c, { name })
      return c.body(null, 204)
    })
    .all('/route/mark', async c => {
      await commands.mark(c, { name: c.req.header('X-Name') })
      await pause(c)
      return c.text(c.req.url)
    })
    .all('/route/twice', async c => {
      await commands.mark(c, { name: 'first ' + c.req.header('X-Name') })
      await pause(c)
      await commands.mark(c, { name: c.req.header('X-Name') })
      return c.text('done')
    }),
})
`

/** In memory, so a stopping leader also stores a snapshot. */
export const TALLY_SOURCE = `import { defineMachine } from 'raft-nginx/machine'
export default defineMachine({
  name: 'tally',
  state: () => ({ count: 0 }),
  public: ['add', 'count'],
  commands: { add: state => ++state.count },
  queries: { count: state => state.count },
})
`

/** Arguments of `site set`. @param directory has an index.html */
export function marksSites(directory: string): string[] {
  return [
    'marks.example --tls off --machine marks --path /staff --machine marks --user ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=',
    `guarded.example --tls off --directory ${directory} --auth-url machine:marks/route/check`,
    'tally.example --tls off --machine tally',
    `plain.example --tls off --directory ${directory}`,
  ]
}

export type Gateway = Pick<RequestOptions, 'host' | 'port' | 'localAddress'>
type Options = Pick<RequestOptions, 'headers' | 'signal'> & { readonly body?: string }

/** @param line such as `GET marks.example/count` */
export async function open(
  to: Gateway,
  line: string,
  options: Options = {},
): Promise<IncomingMessage> {
  const [, method, Host, path] = /^(\S+) ([^/]+)(.*)/.exec(line) ?? []
  const headers = { Host, ...options.headers }
  const sent = request({ ...to, method, path, headers, agent: false, signal: options.signal })
  return (await once(sent.on('error', () => {}).end(options.body), 'response'))[0]
}

export async function visit(to: Gateway, line: string, options?: Options) {
  const response = await open(to, line, options)
  return { status: response.statusCode, text: await textOf(response) }
}

export class RestartVisitors {
  readonly #gateways: readonly Gateway[]
  readonly #marked: string[] = []
  readonly #failures: string[] = []
  /** The count that the watcher of each gateway has seen last. */
  readonly #seen = new Map<Gateway, number>()
  readonly #isStopped = new AbortController()
  readonly #running: Promise<void>[]
  /** Several of these may visit the same database in turn. */
  readonly #run = randomUUID().slice(0, 8)
  #names = 0

  /** @param slowMs how long the slow routes take */
  constructor(t: Test, gateways: readonly Gateway[], slowMs: number) {
    this.#gateways = gateways
    const lines = [
      'GET marks.example/count',
      'POST marks.example/mark',
      'GET marks.example/route/mark',
      'PUT marks.example/route/mark',
      'GET guarded.example/',
      'POST tally.example/add',
      `GET marks.example/route/twice?ms=${slowMs}`,
      `POST marks.example/route/twice?ms=${slowMs}`,
    ]
    this.#running = gateways.flatMap(to => [
      this.#watch(to),
      ...lines.map(line => this.#repeat(to, line)),
    ])
    t.teardown(() => this.#isStopped.abort())
  }

  /** Waits until each watcher has seen commands that have yet to be sent. */
  async goOn(): Promise<void> {
    const { text } = await visit(this.#gateways[0] as Gateway, 'GET marks.example/count?consistent')
    const hasNews = (to: Gateway) => (this.#seen.get(to) ?? 0) > Number(text) + 10
    await until('all watchers go on', () => this.#gateways.every(hasNews), 60_000).catch(error => {
      throw new Error([error.message, ...this.#failures].join('\n'))
    })
  }

  async verify(t: Test): Promise<void> {
    this.#isStopped.abort()
    await Promise.all(this.#running)
    t.strictSame(this.#failures, [], `none of ${this.#names} requests has failed`)
    const { text } = await visit(this.#gateways[0] as Gateway, 'GET marks.example/names?consistent')
    const counts = new Map<string, number>()
    for (const name of JSON.parse(text)) counts.set(name, (counts.get(name) ?? 0) + 1)
    const lost = this.#marked.filter(name => !counts.has(name))
    const doubled = [...counts].filter(([, count]) => count > 1)
    t.strictSame({ lost, doubled }, { lost: [], doubled: [] }, 'each command has run once')
  }

  async #repeat(to: Gateway, line: string): Promise<void> {
    while (!this.#isStopped.signal.aborted) {
      const name = `${line} ${this.#run}-${this.#names++}`
      const body = line.startsWith('POST') ? JSON.stringify({ name }) : ''
      const { status, text } = await visit(to, line, { headers: { 'X-Name': name }, body }).catch(
        error => ({ status: 0, text: String(error) }),
      )
      if (status !== 200) this.#failures.push(`${name} at ${to.host}:${to.port}: ${status} ${text}`)
      else if (!/\/(count|add)$/.test(line)) this.#marked.push(name)
      await pause(50)
    }
  }

  /** Connects again after the end of a stream. It is stricter than an `EventSource`, which also tries again after a cut. */
  async #watch(to: Gateway): Promise<void> {
    const { signal } = this.#isStopped
    const options = { headers: { Accept: 'text/event-stream' }, signal }
    try {
      for (;;) {
        const response = await open(to, 'GET marks.example/count', options)
        if (response.statusCode !== 200) throw new Error(`status ${response.statusCode}`)
        for await (const line of createInterface(response))
          if (line.startsWith('data: ')) this.#seen.set(to, Number(line.slice('data: '.length)))
      }
    } catch (error) {
      if (!signal.aborted) this.#failures.push(`a watcher at ${to.host}:${to.port}: ${error}`)
    }
  }
}
