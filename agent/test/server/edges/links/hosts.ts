/** The links of several hosts in one process, on real sockets, with a roster in memory. */
import type { KeyObject } from 'node:crypto'
import { createServer } from 'node:http'
import type { Duplex } from 'node:stream'
import type { Test } from 'tap'
import { until } from '../../../../../scripts/lib/until.ts'
import { SystemClock } from '../../../../src/lib/os/clock.ts'
import { publicKeyText } from '../../../../src/lib/os/key-pairs.ts'
import type {
  CloseReason,
  Directory,
  Link,
  TreeHost,
} from '../../../../src/server/edges/links/link-api.ts'
import { type HostOptions, Links } from '../../../../src/server/edges/links/links.ts'
import { createTreeKey } from '../../../../src/server/edges/roster/keys.ts'

/** One end of a link, with what has arrived there. */
export interface End {
  readonly link: Link
  readonly messages: Uint8Array[]
  drains: number
  reason: CloseReason | null
}

export interface Host extends TreeHost {
  readonly links: Links
  readonly privateKey: KeyObject
  readonly log: string[]
  /** the newest link of each child */
  readonly children: Map<string, End>
}

export function endOf(link: Link): End {
  const end: End = { link, messages: [], drains: 0, reason: null }
  link.listen({
    onMessage: message => end.messages.push(message),
    onDrain: () => end.drains++,
    onClose: reason => {
      end.reason = reason
    },
  })
  return end
}

export class Hosts {
  readonly #t: Test
  readonly #edges = new Map<string, TreeHost>()
  readonly #voters = new Map<string, TreeHost>()
  readonly #listeners = new Set<() => void>()
  readonly directory: Directory = {
    edge: name => this.#edges.get(name) ?? null,
    edgeNames: () => [...this.#edges.keys()],
    voters: () => [...this.#voters.values()],
    onChange: listener => {
      this.#listeners.add(listener)
      return () => this.#listeners.delete(listener)
    },
  }

  constructor(t: Test) {
    this.#t = t
  }

  async add(
    kind: 'voter' | 'feeder' | 'leaf' | 'stranger',
    name: string,
    options: Partial<HostOptions> = {},
  ): Promise<Host> {
    const privateKey = createTreeKey()
    const log: string[] = []
    const note = (_: object, line: string) => void log.push(line)
    const links = new Links({
      cluster: 'test',
      name,
      key: privateKey,
      isEdge: kind !== 'voter',
      directory: this.directory,
      clock: new SystemClock(),
      logger: { info: note, warn: note, error: note },
      ...options,
    })
    this.#t.teardown(() => links.close())
    const children = new Map<string, End>()
    links.onChild(link => children.set(link.peer, endOf(link)))
    serveEcho(links, name)
    const port = kind === 'leaf' ? null : await links.listen({ host: '127.0.0.1', port: 0 })
    const address = port === null ? null : `127.0.0.1:${port}`
    const entry = { name, key: publicKeyText(privateKey), address }
    if (kind !== 'stranger') (kind === 'voter' ? this.#voters : this.#edges).set(name, entry)
    return { ...entry, links, privateKey, log, children }
  }

  remove(name: string): void {
    this.#edges.delete(name)
    this.#voters.delete(name)
    for (const listener of [...this.#listeners]) listener()
  }

  /** Two voters; `feeder` and `near` below `v1`; `a` and `b` below `feeder`; `far` below `v2`. */
  async tree(options: Partial<HostOptions> = {}) {
    const v1 = await this.add('voter', 'v1', options)
    const v2 = await this.add('voter', 'v2')
    const feeder = await this.add('feeder', 'feeder')
    const a = await this.add('leaf', 'a')
    const b = await this.add('leaf', 'b')
    const near = await this.add('leaf', 'near')
    const far = await this.add('leaf', 'far')
    await Promise.all([hang(feeder, v1), hang(near, v1), hang(far, v2), hang(b, feeder)])
    return { v1, v2, feeder, a, b, near, far, uplinkOfA: await hang(a, feeder) }
  }
}

/** Makes `parent` the parent of `child`. @returns the child's end */
export async function hang(child: Host, parent: Host): Promise<End> {
  const end = endOf(await child.links.dial(parent))
  child.links.useAsParent(end.link)
  await until(`${parent.name} has its child`, () =>
    parent.links.tree.children().includes(child.name),
  )
  return end
}

/** Responds with who has asked whom, and the body. It never responds to `/wait`. */
function serveEcho(links: Links, name: string): void {
  const senders = new WeakMap<object, string>()
  const server = createServer(async (incoming, outgoing) => {
    const body = Buffer.concat(await incoming.toArray().catch(() => []))
    if (incoming.url !== '/wait')
      outgoing.end(`${senders.get(incoming.socket)} to ${name}: ${body}`)
  })
  const accept = (stream: Duplex, sender: string): void => {
    senders.set(stream, sender)
    server.emit('connection', stream)
  }
  links.attachHttp({
    acceptPeer: (socket, peer) => accept(socket, `voter ${peer}`),
    acceptEdge: (stream, edge) => accept(stream, `edge ${edge}`),
  })
}

/** The body of the response, or the message of the error. */
export function ask(from: Host, id: string, body = '', path = '/'): Promise<string> {
  const request = { method: 'POST', path, signal: AbortSignal.timeout(20_000) }
  return from.links.send({ id, address: id }, request, body).then(
    response => response.body,
    (error: Error) => `failed: ${error.message}`,
  )
}
