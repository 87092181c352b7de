/**
 * Models what repeats a request before it reaches an agent: a browser, nginx and the relay. ../promises/promises.process.ts tests the
 * real ones.
 */
import { REPEATED_HEADER, VERDICT_HEADER } from '../../../src/types/machine-requests.ts'
import { SITE_HEADER } from '../../../src/types/visitors.ts'
import { AUTHORS_MARK } from '../promises/history.ts'
import type { Agent } from './agent.ts'
import { NAME } from './database.ts'
import type { HttpRequest } from './entries.ts'
import type { Headers } from './network.ts'
import { time } from './time.ts'
import type { World } from './world.ts'

const FORWARDS_MAX = 4
/** The statuses after which nginx forwards a write again. */
const REPEATED = { first: [421], inDoubt: [421, 503, 504] }
const PAUSE_MS = 25
const LEADER_WAIT_MS = 3_000

interface Response {
  readonly status: number
  readonly headers: Headers
  readonly body: string
}

/** `lost`: the request was sent, and its connection was closed before the body of the response. */
type Delivery = Response | 'lost'

const NOT_APPLIED: Response = { status: 503, headers: {}, body: 'nginx: nothing was changed' }
const UNKNOWN: Response = { status: 504, headers: {}, body: 'nginx: it may have been applied' }

/** One attempt of a client at the gateway of one node. */
export class Passage {
  hasLeft = false
  readonly #world: World
  readonly #node: string
  readonly #isRelayed: boolean
  #leave: () => void = () => {}

  /** @param isRelayed nginx takes its agent for away, even if that runs */
  constructor(world: World, node: string, isRelayed: boolean) {
    this.#world = world
    this.#node = node
    this.#isRelayed = isRelayed
  }

  /** The client closes its connection. */
  leave(): void {
    this.hasLeft = true
    this.#leave()
  }

  async visit(request: HttpRequest, address: string): Promise<Delivery> {
    const site = `${NAME} target ${address}  https://example.com`
    const send = (): Promise<Delivery> => {
      const local = this.#local()
      const way = local ? {} : { connection: 'close' }
      const headers = { ...request.headers, ...way, [SITE_HEADER]: site }
      return this.#send(local ?? this.#other(), 'serveVisitor', { ...request, headers })
    }
    const first = await send()
    // A browser repeats a request after this status.
    return first !== 'lost' && first.status === 421 ? send() : first
  }

  toStore(given: HttpRequest): Promise<Delivery> {
    const request = { ...given, path: `/fsm/${NAME}${given.path}` }
    return request.method === 'GET' ? this.#read(request) : this.#write(request)
  }

  async #read(request: HttpRequest): Promise<Delivery> {
    const send = (headers: Headers): Promise<Delivery> => {
      const local = this.#local()
      const sent = { ...request, headers }
      return local ? this.#send(local, 'serveClient', sent) : this.#relay(sent, () => this.#other())
    }
    const first = await send(request.headers)
    return first === 'lost' ? send({ ...request.headers, [REPEATED_HEADER]: '1' }) : first
  }

  async #write(request: HttpRequest): Promise<Delivery> {
    let isInDoubt = false
    let named: string | undefined
    for (let forwards = 0; forwards < FORWARDS_MAX; forwards++) {
      const headers = { ...request.headers, ...(isInDoubt && { [REPEATED_HEADER]: '1' }) }
      const delivery = await this.#forward({ ...request, headers }, named)
      if (delivery === null) break
      if (delivery === 'lost' && !('idempotency-key' in request.headers)) return UNKNOWN
      if (delivery === 'lost') isInDoubt = true
      else if (!REPEATED[isInDoubt ? 'inDoubt' : 'first'].includes(delivery.status)) return delivery
      named = namedLeaderOf(delivery)
      await time.sleep(PAUSE_MS)
    }
    return isInDoubt ? UNKNOWN : NOT_APPLIED
  }

  /** Returns null if no leader is known. @param named the leader that the last refusal has named */
  async #forward(request: HttpRequest, named?: string): Promise<Delivery | null> {
    const find = (): Agent | null => {
      const leader = named ?? (this.#local() ?? this.#other()).member.leader
      return leader === null ? null : this.#ifUp(leader)
    }
    await this.#world.log.until(() => find() !== null, LEADER_WAIT_MS)
    const leader = find()
    if (leader === null) return null
    return this.#local() ? this.#send(leader, 'serveClient', request) : this.#relay(request, find)
  }

  async #relay(request: HttpRequest, find: () => Agent | null): Promise<Delivery> {
    for (let forwards = 0, agent = find(); forwards < 2 && agent; forwards++, agent = find()) {
      const delivery = await this.#send(agent, 'serveClient', request)
      if (delivery === 'lost') return delivery
      const { status, headers } = delivery
      if (status !== 421 && (status !== 503 || VERDICT_HEADER in headers)) return delivery
      await time.sleep(PAUSE_MS)
    }
    return { ...NOT_APPLIED, status: 421 }
  }

  #local(): Agent | null {
    return this.#isRelayed ? null : this.#ifUp(this.#node)
  }

  #ifUp(node: string): Agent | null {
    const agent = this.#world.agentOf(node)
    return agent.isOver ? null : agent
  }

  /** At most one agent is down at a time. */
  #other(): Agent {
    const others = this.#world.members
      .filter(({ id, role }) => id !== this.#node && role === 'voter')
      .flatMap(({ id }) => this.#ifUp(id) ?? [])
    return this.#world.chance.oneOf(others)
  }

  #send(
    server: Agent,
    entry: 'serveVisitor' | 'serveClient',
    request: HttpRequest,
  ): Promise<Delivery> {
    if (this.hasLeft) return Promise.resolve('lost')
    const { network, recorder } = this.#world
    recorder.say('nginx', `sends to ${server.member.id}`, request)
    return new Promise(resolve => {
      let head: Omit<Response, 'body'> | null = null
      let body = ''
      const end = (): void => {
        // Only a route streams, and its stream may be cut before the mark has arrived.
        if (body === '' && head?.headers['transfer-encoding']) body = AUTHORS_MARK
        resolve(head && body !== '' ? { ...head, body } : 'lost')
      }
      const close = network.connect(
        { server, isBetweenAgents: false },
        outgoing => void server.entries[entry](request, outgoing),
        {
          onHead(status, headers) {
            head = { status, headers }
          },
          onData(chunk) {
            body += chunk
          },
          onEnd: end,
          onBreak: end,
        },
      )
      this.#leave = () => {
        close()
        end()
      }
    })
  }
}

function namedLeaderOf(delivery: Delivery): string | undefined {
  return delivery === 'lost' ? undefined : delivery.headers['x-raft-leader']
}
