/** A name server on loopback with A and SRV records (RFC 1035, section 4.1). */
import { createSocket } from 'node:dgram'
import { Resolver } from 'node:dns/promises'
import { once } from 'node:events'
import type { Test } from 'tap'
import { Prng } from '../../../src/lib/pure/prng.ts'
import type { Dns } from '../../../src/sites/pools/host-names.ts'

export type Srv = readonly [priority: number, weight: number, port: number, target: string]

const HEADER_BYTES = 12
const TYPE_A = 1
const TYPE_SRV = 33
const RESPONSE = 0x8180
const SERVER_FAILURE = 2
const NO_SUCH_NAME = 3

export class NameServer {
  /** IPv4 addresses or SRV records, by name. */
  readonly records = new Map<string, readonly (string | Srv)[]>()
  /** With fewer than a name has, it answers as Consul does: a random part, without the truncation bit. */
  recordsPerAnswer = Number.POSITIVE_INFINITY
  /** The names for which it fails, by a response or by silence. */
  readonly faults = new Map<string, 'error' | 'silence'>()
  queries = 0
  readonly #chance = new Prng(1)
  readonly resolver = new Resolver({ timeout: 500, tries: 2 })
  readonly dns: Dns = {
    addresses: async host =>
      (await this.resolver.resolve4(host)).map(address => ({ address, family: 4 })),
    services: name => this.resolver.resolveSrv(name),
  }

  static async start(t: Pick<Test, 'teardown'>, port = 0): Promise<NameServer> {
    const server = new NameServer()
    const socket = createSocket('udp4').on('message', (query, from) => {
      const answer = server.#answer(query)
      if (answer !== null) socket.send(answer, from.port, from.address)
    })
    await once(socket.bind(port, '127.0.0.1'), 'listening')
    t.teardown(() => void socket.close())
    server.resolver.setServers([`127.0.0.1:${socket.address().port}`])
    return server
  }

  #answer(query: Buffer): Buffer | null {
    this.queries++
    const nameEnd = query.indexOf(0, HEADER_BYTES) + 1
    const name = query.subarray(HEADER_BYTES, nameEnd)
    const [, records] = [...this.records].find(([each]) => encoded(each).equals(name)) ?? []
    const [, fault] = [...this.faults].find(([each]) => encoded(each).equals(name)) ?? []
    if (fault === 'silence') return null
    const answers = shuffled((!fault && records) || [], this.#chance)
      .filter(record => typeOf(record) === query.readUInt16BE(nameEnd))
      .slice(0, this.recordsPerAnswer)
    const code = records === undefined ? NO_SUCH_NAME : 0
    const flags = RESPONSE | (fault ? SERVER_FAILURE : code)
    const header = words(query.readUInt16BE(0), flags, 1, answers.length, 0, 0)
    const question = query.subarray(HEADER_BYTES, nameEnd + 4)
    return Buffer.concat([header, question, ...answers.map(resourceRecord)])
  }
}

function typeOf(record: string | Srv): number {
  return typeof record === 'string' ? TYPE_A : TYPE_SRV
}

/** For the name of the question, with a TTL of 0. */
function resourceRecord(record: string | Srv): Buffer {
  const data =
    typeof record === 'string'
      ? Buffer.from(record.split('.').map(Number))
      : Buffer.concat([words(record[0], record[1], record[2]), encoded(record[3])])
  return Buffer.concat([words(0xc000 | HEADER_BYTES, typeOf(record), 1, 0, 0, data.length), data])
}

function encoded(name: string): Buffer {
  const labels = name.split('.').filter(Boolean)
  return Buffer.from(`${labels.map(each => String.fromCharCode(each.length) + each).join('')}\0`)
}

function words(...numbers: number[]): Buffer {
  return Buffer.from(numbers.flatMap(number => [number >> 8, number & 255]))
}

function shuffled<Item>(items: readonly Item[], chance: Prng): Item[] {
  return items
    .map(item => ({ item, order: chance.next() }))
    .sort((a, b) => a.order - b.order)
    .map(({ item }) => item)
}
