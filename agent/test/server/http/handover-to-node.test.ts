/** Connections that are handed over to Node's server while their socket has buffered bytes. */

import { setImmediate as turn } from 'node:timers/promises'
import t from 'tap'
import { gate, serve } from './harness.ts'
import { accepted, Client, GET, post } from './pipelining-client.ts'

const VALUES = ['b', 'c', 'd', 'e', 'f', 'g'].map(letter => letter.repeat(60_000))
/** Reads of each value: so many unread responses that the socket is paused. */
const READS = 20

t.test(
  'bytes that arrived while the socket was paused keep their order when Node takes over',
  async t => {
    const harness = await serve(t)
    const open = gate(harness)
    const others = accepted.length
    const foreign = 'GET /nowhere HTTP/1.1\r\nHost: a\r\n\r\n'
    const writes = VALUES.map(value => post(value) + GET.repeat(READS)).join('')
    const client = new Client(harness, `${post('1')}${foreign}${writes}`)
    while ((accepted[others]?.readableLength ?? 0) === 0) await turn()
    // From now on Node reads from the handle, past the stream. The bytes in the stream must come first.
    const behind: number[] = []
    const other = accepted[others]
    const emit = other?.emit.bind(other)
    if (other !== undefined && emit !== undefined) {
      other.emit = (name: string | symbol, ...told: unknown[]) => {
        if (String(told[0]).startsWith('GET /nowhere')) behind.push(other.readableLength)
        return emit(name, ...told)
      }
    }
    open()
    const count = 2 + VALUES.length * (1 + READS)
    while (client.statuses.length < count && !client.socket.destroyed) await turn()
    t.strictSame(client.statuses, [200, 404, ...new Array(count - 2).fill(200)])
    t.strictSame(behind, [0])
    await client.answers(count)
    t.strictSame(
      client.text.match(/{"a":"[^"]*"}/g)?.map(body => body.slice(6, -2)),
      VALUES.flatMap(value => new Array(READS).fill(value)),
    )
    client.socket.destroy()
  },
)
