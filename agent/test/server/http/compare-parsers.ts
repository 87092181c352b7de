import { subscribe } from 'node:diagnostics_channel'
import { connect, type NetConnectOpts, Server, Socket } from 'node:net'
import { setImmediate as tick } from 'node:timers/promises'
import { HTTP_LIMITS } from '../../../src/platform/http/limits.ts'
import { mayWaitForBody, parseFastRequest } from '../../../src/server/http/fast/fast-request.ts'
import { StrictHead } from '../../../src/server/http/fast/strict-head.ts'
import { type Harness, serve } from './harness.ts'
import { TABLE } from './routes.ts'

/** After this many event-loop ticks without a byte, no response is on its way any more. */
const QUIET_TICKS = 12
/** Limit for a server that has stopped reading. */
const TICKS_MAX = 5_000

/** The fast path checks its timeouts once in this time. */
const TIMEOUT_CHECK_MS = 1_000
/** How long the counts of both servers may take to agree. */
const COUNTS_MS = 5_000

/** What a client sends. With `next: 'wait'` it reads all responses before it sends the next part. */
export type Sent = readonly { readonly bytes: Uint8Array; readonly next: 'at-once' | 'wait' }[]

/** The server's socket of the latest connection, by port or path. */
const LATEST_SOCKETS = new Map<unknown, Socket>()

function placeOf(server: Server): unknown {
  const address = server.address()
  return address !== null && typeof address === 'object' ? address.port : address
}

/**
 * Makes Node's parser deterministic. Normally it reads from the socket's handle, and other callbacks may run between two
 * requests of one packet. Bytes of a connection that was handed over come as an event, and are parsed in one go. Without this,
 * chance would decide whether a request in front of a malformed one is answered. So here all bytes come as events.
 */
subscribe('net.server.socket', message => {
  const socket: unknown = Reflect.get(Object(message), 'socket')
  if (!(socket instanceof Socket)) return
  Reflect.set(Object(Reflect.get(socket, '_handle')), '_consumed', true)
  socket.on('data', () => {})
  const server: unknown = Reflect.get(socket, 'server')
  if (server instanceof Server) LATEST_SOCKETS.set(placeOf(server), socket)
})

/** Sends the same bytes to two servers in the same state, one with the fast path and one without, and compares the responses. */
export class ParserComparison {
  readonly #fast: Harness
  readonly #slow: Harness

  static async open(t: Parameters<typeof serve>[0]): Promise<ParserComparison> {
    const settings = { reservedPrefix: Buffer.from('nginx/') }
    return new ParserComparison(
      await serve(t, settings),
      await serve(t, { ...settings, fast: false }),
    )
  }

  constructor(fast: Harness, slow: Harness) {
    this.#fast = fast
    this.#slow = slow
  }

  /**
   * Node's server gets pipelined requests one after the other, since the responses must be as if the client had waited.
   * @returns the responses
   * @throws Error if the responses differ, or if a server has logged an error
   */
  async compare(sent: Sent, by: 'tcp' | 'unix' = 'tcp'): Promise<string> {
    const began = performance.now()
    const responses = [
      responsesTo(this.#fast[by], sent),
      responsesTo(this.#slow[by], oneByOne(sent)),
    ]
    const [fast = '', slow = ''] = await Promise.all(responses)
    const errors = [...this.#fast.errors.splice(0), ...this.#slow.errors.splice(0)]
    if (errors.length > 0) throw new Error(`logged: ${errors.join()}`)
    if (fast === slow) return fast
    // A timeout check may have run between two parts. The fast path has then handed the connection over, which is correct.
    if (sent.length > 1 && performance.now() - began > TIMEOUT_CHECK_MS) return fast
    throw new Error(`fast: ${JSON.stringify(fast)}\nNode: ${JSON.stringify(slow)}`)
  }

  /** @throws Error unless the metrics of both servers agree on the requests, and show no body in memory */
  async checkCounts(): Promise<void> {
    // The servers may notice a closed connection at different times.
    const deadline = performance.now() + COUNTS_MS
    for (;;) {
      const fast = await countsOf(this.#fast)
      const slow = await countsOf(this.#slow)
      if (fast === slow) return
      if (performance.now() > deadline) throw new Error(`counted: ${fast}\nNode: ${slow}`)
      await new Promise(resolve => setTimeout(resolve, COUNTS_MS / 100))
    }
  }
}

/** The same bytes, but the client waits after each request that the fast path serves. */
export function oneByOne(sent: Sent): Sent {
  const all = Buffer.concat(sent.map(({ bytes }) => bytes))
  const ends: number[] = []
  for (let at = 0; ; at = ends.at(-1) ?? 0) {
    const head = new StrictHead()
    if (head.read(all, at) !== 'complete') break
    const end = at + head.bytes + head.contentLength
    const request = parseFastRequest({ routes: TABLE, limits: HTTP_LIMITS }, head)
    if (end > all.length || request === null) break
    if (isCut(sent, at + head.bytes, end) && !mayWaitForBody(request)) break
    ends.push(end)
  }
  let from = 0
  return sent.flatMap(({ bytes, next }) => {
    const to = from + bytes.length
    const cuts = [from, ...ends.filter(end => end > from && end <= to)]
    if (cuts.at(-1) !== to || to === from) cuts.push(to)
    from = to
    return cuts.slice(1).map((cut, at) => {
      const piece = all.subarray(cuts[at], cut)
      return { bytes: piece, next: ends.includes(cut) ? 'wait' : next } as const
    })
  })
}

function isCut(sent: Sent, from: number, to: number): boolean {
  let end = 0
  return sent.some(({ bytes }) => {
    end += bytes.length
    return end >= from && end < to
  })
}

/** All responses until the connection closes, without what differs from run to run. */
function responsesTo(where: NetConnectOpts, sent: Sent): Promise<string> {
  const place = 'port' in where ? where.port : where.path
  LATEST_SOCKETS.delete(place)
  return new Promise((resolve, reject) => {
    // Otherwise the kernel would hold back small parts until earlier ones are acknowledged, which takes longer than the ticks.
    const socket = connect(where).setNoDelay(true)
    const chunks: Buffer[] = []
    socket.on('data', chunk => chunks.push(chunk))
    socket.on('error', () => {}) // after a reset, the responses before it count
    socket.on('close', () => resolve(masked(Buffer.concat(chunks).toString('latin1'))))
    socket.on('connect', () => {
      send(socket, place, sent).catch(reject)
    })
  })
}

/** Sends the parts, and ends the connection. `place` is the server's key in `LATEST_SOCKETS`. */
async function send(socket: Socket, place: unknown, parts: Sent): Promise<void> {
  for (const { bytes, next } of parts) {
    // The write would fail, and Node would then drop the responses that it has not read yet.
    if (LATEST_SOCKETS.get(place)?.destroyed) break
    if (bytes.length > 0) socket.write(bytes)
    if (next === 'wait') await quiet(socket, place)
    else await tick()
  }
  await quiet(socket, place)
  socket.end()
}

/** Waits until both ends have received everything that was sent, and nothing more comes. */
async function quiet(socket: Socket, place: unknown): Promise<void> {
  let before = -1
  let ticks = 0
  for (let all = 0; all < TICKS_MAX && ticks < QUIET_TICKS && !socket.destroyed; all++) {
    const other = LATEST_SOCKETS.get(place)
    const waits =
      other === undefined ||
      other.bytesRead !== socket.bytesWritten ||
      // What `writeAtOnce` sends is not counted, and arrives at once.
      other.bytesWritten > socket.bytesRead
    ticks = waits || socket.bytesRead !== before ? 0 : ticks + 1
    before = socket.bytesRead
    await tick()
  }
}

function masked(answer: string): string {
  return (
    answer
      .replace(/\r\nDate: [^\r\n]*/g, '\r\nDate: -')
      .replace(/# HELP[\s\S]*/, '(metrics)')
      .replace(/Content-Length: \d+\r\n(?=(?:(?!\r\n\r\n)[\s\S])*\r\n\r\n\(metrics\))/g, '')
      // The applied index in an error depends on the writes that run at the same time.
      .replace(/(HTTP\/1\.1 [45][^\r\n]*\r\nX-Raft-Index: )\d+/g, '$1-')
      .replace(/[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}/g, '(id)')
  )
}

async function countsOf({ http }: Harness): Promise<string> {
  const answer = await fetch(`http://127.0.0.1:${http.port}/metrics`)
  const lines = (await answer.text()).split('\n')
  return lines.filter(line => /http_(?:requests|in_flight|bodies)/.test(line)).join('\n')
}
