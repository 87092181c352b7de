/** A state machine in memory with routes of its own. */
import { Hono } from 'hono'
import { stream } from 'hono/streaming'

const encode = text => new TextEncoder().encode(text)
const decode = bytes => new TextDecoder().decode(bytes)

export function machineOf(name: string, hasOnError: boolean) {
  let word = ''
  return {
    name,
    apply(bytes, { reject }) {
      if (bytes.length === 0) reject('EMPTY')
      word = decode(bytes)
      return bytes
    },
    query: () => encode(word),
    snapshot: () => encode(word),
    restore(bytes) {
      word = decode(bytes)
    },
    routes(host) {
      const app = new Hono()
        .post('/set', async c => c.body(await host.propose(c.req.raw, encode(await c.req.text()))))
        .get('/streamed', c =>
          stream(c, async out => {
            await out.write(await host.query(c.req.raw, encode('')))
          }),
        )
      return hasOnError ? app.onError((_, c) => c.text('failed', 500)) : app
    },
  }
}
