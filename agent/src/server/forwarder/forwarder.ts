/**
 * Forwards writes from nginx on this host to the leader on another host, over the encrypted and authenticated
 * connections between agents. Without it nginx would need certificates of its own, or send writes in plain text.
 *
 *   client -> nginx --unix socket--> ForwardedConnection --stream of the peer connection--> agent of the leader
 *             X-Raft-To: node1       finds the request's end                                 answers, or 421
 *                                    (request-framing.ts)
 *
 * nginx keeps its connections open for many requests, and each request may go to another node. The streams of all
 * connections to one node share one peer connection (folder peers).
 *
 * What must never happen: a write is sent twice, or reported as not applied although it was. Example: node0 forwards `a
 * = 1` to the leader node1, which commits it on node2 as well and then fails. If the forwarder sent the write to the
 * new leader node2, it would be applied again and could undo a later write. So once bytes have left, a lost stream
 * closes nginx's connection: nginx treats the outcome as unknown. Only if no byte has left does the forwarder answer 421,
 * on which nginx asks again who leads.
 */
import { createServer, type Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import { useDirectIo, verifyDirectIo, writeAtOnce } from '../../lib/os/direct-io.ts'
import {
  CONNECTIONS_MAX,
  clearSocketPath,
  closeListener,
  dismiss,
  listen,
  MISDIRECTED,
  waitUntilEmpty,
} from '../../lib/os/sockets.ts'
import { NODE_ID } from '../../lib/pure/node-id.ts'
import { type AcknowledgedWrites, NOTED_HEADER } from '../../platform/acknowledged-writes.ts'
import { parseRequestHead, RequestFraming, type RequestHead } from './request-framing.ts'

/**
 * Opens a stream to a node's agent.
 * @param onOpen called once, at once or later; null: the node cannot be reached, and nothing was sent
 */
type OpenStream = (nodeId: string, onOpen: (stream: AgentStream | null) => void) => void

/**
 * A stream to the agent of another node: `PeerStream` in peers/stream.ts, or a whole connection to an agent of an older
 * version. `isRetired`: its connection is being replaced, so no new request may use it. Emits 'retire' when that begins.
 */
type AgentStream = Duplex & { readonly isRetired?: boolean }

/** In `X-Raft-To`, if nginx has only seen the heartbeat file `forwards`. */
const ANY_LEADER = '*'
const NOTHING = Buffer.alloc(0)

/** What all connections share. */
interface Shared {
  acknowledged: AcknowledgedWrites | null
}

/** One of nginx's connections. Requests follow each other; nginx does not pipeline them. */
class ForwardedConnection {
  readonly #nginx: Socket
  readonly #openStream: OpenStream
  readonly #leader: ForwarderOptions['leader']
  /** the stream of the latest request; kept for the next one if that goes to the same node */
  #stream: AgentStream | null = null
  #streamNode = ''
  /** null: no request is in progress */
  #framing: RequestFraming | null = null
  /** received bytes of a request whose head is incomplete or whose stream is not open yet */
  #buffered: Buffer = NOTHING
  readonly #shared: Shared
  /** the start of a response, until the others of this tick have announced their indexes too */
  #withheld: { readonly chunk: Buffer; readonly index: number } | null = null
  #isOpeningStream = false
  #isRejected = false
  #closesWhenAnswered = false

  constructor(nginx: Socket, { openStream, leader }: ForwarderOptions, shared: Shared) {
    this.#shared = shared
    this.#leader = leader
    this.#nginx = nginx
    this.#openStream = openStream
    nginx.on('data', (chunk: Buffer) => this.#onRequestData(chunk))
    nginx.on('drain', () => this.#stream?.resume())
    nginx.on('error', ignoreError)
    nginx.on('close', () => this.#closeStream())
  }

  /** Has nginx close the connection after the current response, or at once if there is no request. */
  closeWhenAnswered(): void {
    this.#closesWhenAnswered = true
    if (this.#framing === null && this.#buffered.length === 0) this.#closeIfRequested()
  }

  destroy(): void {
    this.#nginx.destroy()
  }

  readonly #onRequestData = (chunk: Buffer): void => {
    if (this.#isRejected || this.#nginx.destroyed) return
    // nginx sends the next request only after the whole response. So if the response may be complete, this is a new
    // request.
    if (this.#framing?.mayBeComplete) this.#endRequest()
    if (this.#framing === null) this.#beginRequest(chunk)
    else this.#continueRequest(this.#framing, chunk)
  }

  #continueRequest(framing: RequestFraming, chunk: Buffer): void {
    // If the response came before the end of the request, one chunk may hold that end and the next request.
    const own = framing.mayBeAnswered ? chunk.subarray(0, framing.requestBytesLeft) : chunk
    if (!framing.addRequestBytes(own.length)) {
      this.destroy()
      return
    }
    if (this.#isOpeningStream) this.#buffered = Buffer.concat([this.#buffered, own])
    else this.#send(own)
    const rest = chunk.subarray(own.length)
    if (framing.isComplete) this.#endRequest()
    if (rest.length > 0) this.#onRequestData(rest)
    else if (framing.isComplete) this.#closeIfRequested()
  }

  #beginRequest(chunk: Buffer): void {
    this.#buffered = this.#buffered.length === 0 ? chunk : Buffer.concat([this.#buffered, chunk])
    let head: RequestHead | null
    try {
      head = parseRequestHead(this.#buffered)
    } catch {
      this.destroy()
      return
    }
    if (head === null) return
    if (this.#closesWhenAnswered) {
      this.#reject()
      return
    }
    this.#framing = new RequestFraming(head.totalBytes)
    const target = head.targetNode === ANY_LEADER ? (this.#leader?.() ?? null) : head.targetNode
    if (!this.#framing.addRequestBytes(this.#buffered.length)) this.destroy()
    else if (target === null) this.#reject()
    else if (this.#streamNode === target && isUsable(this.#stream)) this.#sendBuffered()
    else this.#openStreamTo(target)
  }

  #openStreamTo(nodeId: string): void {
    this.#closeStream()
    this.#streamNode = nodeId
    this.#isOpeningStream = true
    this.#nginx.pause()
    this.#openStream(nodeId, stream => {
      this.#isOpeningStream = false
      if (this.#nginx.destroyed) stream?.destroy()
      else if (stream === null) this.#reject(nodeId)
      else {
        this.#useStream(stream)
        this.#nginx.resume()
        this.#sendBuffered()
      }
    })
  }

  #useStream(stream: AgentStream): void {
    this.#stream = stream
    stream.on('data', (chunk: Buffer) => this.#onResponseData(chunk))
    stream.on('drain', () => this.#nginx.resume())
    stream.on('error', ignoreError)
    stream.on('end', () => this.#onStreamEnd(stream))
    stream.on('close', () => this.#onStreamEnd(stream))
    stream.on('retire', () => {
      if (this.#stream === stream && this.#framing === null) this.#closeStream()
    })
  }

  #sendBuffered(): void {
    const buffered = this.#buffered
    this.#buffered = NOTHING
    this.#send(buffered)
  }

  #send(chunk: Buffer): void {
    if (this.#stream?.write(chunk) === false) this.#nginx.pause()
  }

  #onResponseData(chunk: Buffer): void {
    this.#sendWithheld()
    const { acknowledged } = this.#shared
    const index = this.#framing?.hasResponseBegun === false ? indexOfResponse(chunk) : 0
    if (acknowledged === null || index === 0) this.#respond(chunk)
    else {
      acknowledged.expect(index)
      this.#withheld = { chunk, index }
      process.nextTick(this.#sendWithheld)
    }
  }

  readonly #sendWithheld = (): void => {
    if (this.#withheld === null) return
    const { chunk, index } = this.#withheld
    this.#withheld = null
    this.#respond(this.#shared.acknowledged?.note(index) ? withNotedHeader(chunk) : chunk)
  }

  #respond(chunk: Buffer): void {
    const framing = this.#framing
    // Without a request, nginx would take these bytes for the response to the next one.
    if (framing === null) {
      this.destroy()
      return
    }
    framing.addResponseBytes(chunk)
    const written = writeAtOnce(this.#nginx, chunk)
    if (written < chunk.length && !this.#nginx.write(chunk.subarray(written))) this.#stream?.pause()
    if (!framing.isComplete) return
    this.#endRequest()
    this.#closeIfRequested()
  }

  #endRequest(): void {
    this.#framing = null
    if (!isUsable(this.#stream)) this.#closeStream()
  }

  #closeIfRequested(): void {
    if (!this.#closesWhenAnswered || this.#isRejected) return
    this.#isRejected = true
    this.#closeStream()
    dismiss(this.#nginx)
  }

  /** Closing nginx's connection also marks the end of a response without Content-Length. */
  #onStreamEnd(stream: AgentStream): void {
    this.#sendWithheld()
    if (this.#stream !== stream) return
    this.#closeStream()
    if (this.#framing !== null) this.#nginx.destroySoon()
  }

  #closeStream(): void {
    const stream = this.#stream
    this.#stream = null
    this.#streamNode = ''
    if (stream === null) return
    stream.destroy()
    // nginx may have been paused because the stream's buffer was full.
    this.#nginx.resume()
  }

  /**
   * Discards the rest of the request: closing the socket with unread data would reset it, and nginx would lose the
   * response.
   * @param unreachable nginx waits for another leader than this one
   */
  #reject(unreachable = ''): void {
    this.#isRejected = true
    const named = NODE_ID.test(unreachable) ? `\r\nX-Raft-Node: ${unreachable}` : ''
    this.#nginx.end(MISDIRECTED.replace('\r\n', `${named}\r\n`))
    this.#nginx.resume()
  }
}

function isUsable(stream: AgentStream | null): boolean {
  return stream !== null && stream.isRetired !== true && stream.writable && !stream.destroyed
}

/** 'close' follows every 'error' and is handled. */
function ignoreError(): void {}

interface ForwarderOptions {
  /** path of the unix socket on which nginx connects */
  readonly path: string
  /** permissions of the socket */
  readonly mode: number
  readonly openStream: OpenStream
  /** The other node that leads, if there is one. */
  readonly leader?: () => string | null
}

export interface Forwarder {
  noteWritesIn(acknowledged: AcknowledgedWrites | null): void
  /** Rejects new requests, waits up to 1.2 s for responses in progress, then closes all connections. */
  close(): Promise<void>
}

/** Once the visitors of its state machines are served, an agent exits within 2 s. */
const CLOSE_GRACE_MS = 1_200

/** @throws Error if the path is too long for a unix socket, or another process listens on it */
export async function startForwarder(options: ForwarderOptions): Promise<Forwarder> {
  const { path, mode } = options
  await verifyDirectIo()
  const open = new Set<ForwardedConnection>()
  let isClosing = false
  const shared: Shared = { acknowledged: null }
  const server = createServer(nginx => {
    useDirectIo(nginx)
    const connection = new ForwardedConnection(nginx, options, shared)
    open.add(connection)
    nginx.on('close', () => open.delete(connection))
    if (isClosing) connection.closeWhenAnswered()
  })
  server.maxConnections = CONNECTIONS_MAX
  await clearSocketPath(path)
  await listen(server, { path }, mode)
  return {
    noteWritesIn(acknowledged) {
      shared.acknowledged = acknowledged
    },
    async close() {
      isClosing = true
      for (const connection of open) connection.closeWhenAnswered()
      await closeListener(server)
      await waitUntilEmpty(open, CLOSE_GRACE_MS)
      for (const connection of open) connection.destroy()
    },
  }
}

// Adds the header by which nginx knows that the agent has noted the log index of a forwarded write. Pure.

const STATUS_LINE = 'HTTP/1.1 200 OK\r\n'
const NOTED_START = Buffer.from(`${STATUS_LINE}${NOTED_HEADER}: 1\r\n`)
/** Agents send this header first. nginx's script notes the index of every other response. */
const INDEX = new RegExp(`^${STATUS_LINE}X-Raft-Index: ([0-9]{1,15})\r\n`)
const INDEX_BYTES_MAX = 48

/** @param start the first bytes of a response @returns 0 unless they show a successful write */
function indexOfResponse(start: Buffer): number {
  return Number(INDEX.exec(start.toString('latin1', 0, INDEX_BYTES_MAX))?.[1] ?? 0)
}

/** @param start has an index */
function withNotedHeader(start: Buffer): Buffer {
  return Buffer.concat([NOTED_START, start.subarray(STATUS_LINE.length)])
}
