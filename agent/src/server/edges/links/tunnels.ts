/**
 * A tunnel is a connection between an edge and a voter inside a stream that the hosts between them splice together. It has
 * a TLS handshake of its own, so they can neither read nor change what it carries. The label of the stream shows the way:
 *
 *     up VOTER HOPS        to the parent, and from the voter at the top to VOTER; `*` means that voter itself
 *     down NAME…           to the first of these children, with the other names; without a name the tunnel ends here
 */
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import type { PeerStream } from '../../../store/peers/stream.ts'
import type { Context } from './admissions.ts'
import type { Connection, ConnectionListener } from './connection.ts'
import type { Secured } from './handshakes.ts'
import { DEPTH_MAX, TUNNEL, TUNNELS_PER_HOST } from './limits.ts'
import { LinkFailed } from './link-api.ts'
import type { Neighbours } from './neighbours.ts'
import { Pool } from './pool.ts'
import type { Path, Shape } from './shape.ts'

/** No name of a node can be this. */
export const NEAREST_VOTER = '*'

interface TunnelParts {
  readonly neighbours: Neighbours
  readonly members: Pool
  readonly shape: Shape
  /** What this host offers in a tunnel that the other end has opened. */
  serve(tunnel: Connection): ConnectionListener
}

export class Tunnels {
  /** On an edge to voters, on a voter to edges. */
  readonly pool: Pool
  readonly #context: Context
  readonly #parts: TunnelParts
  /** number of accepted tunnels, by the name of the other end */
  readonly #accepted = new Map<string, number>()

  constructor(context: Context, parts: TunnelParts) {
    this.#context = context
    this.#parts = parts
    this.pool = new Pool(context.clock, (name, retire) =>
      context.isEdge ? this.#openUp(name, retire) : this.#openDown(name, retire),
    )
  }

  /** A neighbour has opened a stream. @param way `across`: it is another member @returns false: close it */
  route(from: Leg, way: 'up' | 'down' | 'across', [kind, ...rest]: readonly string[]): boolean {
    if (way !== 'across' && way !== kind) return false
    if (kind === 'up') return this.#routeUp(from, way === 'across', rest)
    if (kind !== 'down' || rest.length > DEPTH_MAX) return false
    if (rest.length === 0) return this.#context.isEdge && this.#accept(from)
    return joined(from, this.#legToChild(rest))
  }

  #routeUp(from: Leg, isFromMember: boolean, [voter = '', hops]: readonly string[]): boolean {
    const { isEdge, name, directory } = this.#context
    if (isEdge) {
      const next = Number(hops) + 1
      return next > 0 && next < DEPTH_MAX && joined(from, this.#legToParent(voter, next))
    }
    if (voter === name || voter === NEAREST_VOTER) return this.#accept(from)
    const voters = parsedOrNull(() => directory.voters()) ?? []
    if (isFromMember || voters.every(each => each.name !== voter)) return false
    this.#parts.members.openStream(voter, ['up', voter]).then(
      leg => splice(from, leg),
      () => from.stream.destroy(),
    )
    return true
  }

  #legToParent(voter: string, hops: number): Leg | null {
    return legOn(this.#parts.neighbours.parent, ['up', voter, String(hops)])
  }

  #legToChild([child = '', ...rest]: Path): Leg | null {
    return legOn(this.#parts.neighbours.children.get(child)?.connection ?? null, ['down', ...rest])
  }

  async #openUp(voter: string, retire: () => void): Promise<Connection> {
    const voters = this.#context.directory.voters()
    if (voter !== NEAREST_VOTER && voters.every(({ name }) => name !== voter)) {
      throw new Error(
        `an edge can reach only voters, and ${voter} is not a known voter: see "raft-nginx members"`,
      )
    }
    const leg = this.#legToParent(voter, 0)
    if (leg === null) throw new Error('this edge is not connected to the cluster')
    return this.#secure(leg.stream, voter, retire)
  }

  async #openDown(edge: string, retire: () => void): Promise<Connection> {
    const { name: self, directory } = this.#context
    const { shape, members } = this.#parts
    if (directory.voters().every(({ name }) => name !== self)) {
      throw new Error(
        `this node is not a voter, so it cannot send a request to the edge ${edge}: run the command on a voter`,
      )
    }
    let failure: unknown = new Error(`${edge} is not connected`)
    for await (const [root = '', ...below] of shape.pathsTo(edge)) {
      try {
        const leg =
          root === self
            ? this.#legToChild(below)
            : await members.openStream(root, ['down', ...below])
        if (leg !== null) return await this.#secure(leg.stream, edge, retire)
      } catch (error) {
        // Any other failure only says that the edge is not at the end of this path.
        if (error instanceof LinkFailed && error.code !== 'lost') failure = error
      }
    }
    throw failure
  }

  /** @throws LinkFailed */
  async #secure(stream: PeerStream, expected: string, retire: () => void): Promise<Connection> {
    const { handshakes, admissions, isEdge } = this.#context
    const whom = expected === NEAREST_VOTER ? 'a voter' : expected
    const { socket, name, key } = await handshakes.dial(stream).catch(({ message }: Error) => {
      throw new LinkFailed({
        code: 'lost',
        message: `the edge tree has no route to ${whom}: ${message}`,
      })
    })
    const claim = { role: isEdge ? 'voter' : 'edge', name, key } as const
    if ((expected !== NEAREST_VOTER && name !== expected) || !admissions.knows(claim)) {
      socket.destroy()
      throw new LinkFailed({
        code: 'lost',
        message: `the connection through the edge tree has reached ${name}, which could not be verified as ${whom}`,
      })
    }
    const tunnel = this.#context.connect(socket, { peer: name, side: 'dialled', limits: TUNNEL })
    admissions.watch(tunnel, claim)
    await tunnel.welcomed()
    tunnel.attach()
    if (stream.isRetired) retire()
    else stream.once('retire', retire)
    return tunnel
  }

  #accept({ connection, stream }: Leg): true {
    this.#context.handshakes.accept(connection.peer, stream, secured => this.#onSecured(secured))
    return true
  }

  #onSecured({ socket, name, key }: Secured): void {
    const { admissions, isEdge } = this.#context
    const claim = { role: isEdge ? 'voter' : 'edge', name, key } as const
    const found = admissions.check(claim)
    const tunnel = this.#context.connect(socket, { peer: name, side: 'accepted', limits: TUNNEL })
    if ('code' in found) tunnel.close(found)
    else if ((this.#accepted.get(name) ?? 0) >= TUNNELS_PER_HOST) {
      tunnel.close({
        code: 'busy',
        message: `${name} has ${TUNNELS_PER_HOST} tunnels open already`,
      })
    } else {
      admissions.watch(tunnel, claim)
      tunnel.listener = this.#parts.serve(tunnel)
      this.#count(name, 1)
      tunnel.onClose(() => this.#count(name, -1))
    }
  }

  #count(name: string, change: number): void {
    const count = (this.#accepted.get(name) ?? 0) + change
    if (count > 0) this.#accepted.set(name, count)
    else this.#accepted.delete(name)
  }
}

function legOn(connection: Connection | null, label: readonly string[]): Leg | null {
  const stream = connection?.open(...label) ?? null
  return connection && stream && { connection, stream }
}

function joined(from: Leg, to: Leg | null): boolean {
  if (to !== null) splice(from, to)
  return to !== null
}

interface Leg {
  readonly connection: Connection
  readonly stream: PeerStream
}

/** Joins two streams: the bytes of each, its end and its retirement pass to the other. */
export function splice(a: Leg, b: Leg): void {
  pass(a.stream, b)
  pass(b.stream, a)
}

function pass(from: PeerStream, { connection, stream: to }: Leg): void {
  const retire = (): void => connection.retireThere(to)
  if (from.destroyed) to.destroy()
  if (from.isRetired) retire()
  from.once('retire', retire)
  from.once('close', () => (from.readableEnded ? to.destroySoon() : to.destroy()))
  from.pipe(to)
}
