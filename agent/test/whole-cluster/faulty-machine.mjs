/** A state machine whose commands, queries and routes have bugs. The path names the bug. */
import { EventEmitter } from 'node:events'
import { Hono } from 'hono'

const encode = text => new TextEncoder().encode(text)
const fail = () => {
  throw new Error('the bug')
}

const ticks = new EventEmitter()
setInterval(() => ticks.emit('tick'), 5)

const QUERIES = {
  fine: () => encode('fine'),
  throws: fail,
  rejects: async () => fail(),
  timer: () => void setTimeout(fail),
  exits: () => process.exit(1),
  aborts: () => process.abort(),
  kills: () => process.kill(process.pid, 'SIGKILL'),
}

const APPLIES = {
  timer: () => void setTimeout(fail),
  promise: () => void Promise.reject('the bug'),
  throws: fail,
  exits: () => process.exit(1),
}

/** Each answers 200, and fails afterwards. */
const LATER = {
  promise: () => void Promise.reject('the bug'),
  query: (host, request) => void host.query(request, encode('throws')),
  propose: (host, request) => void host.propose(request, encode('reject')),
  timer: () => void setTimeout(fail),
  tick: () => process.nextTick(fail),
  microtask: () => queueMicrotask(fail),
  async awaited(host, request) {
    await host.query(request, encode('fine'))
    setImmediate(fail)
  },
  subscriber: () =>
    new Promise(resolve => {
      ticks.once('tick', resolve)
      ticks.once('tick', fail)
    }),
  listener() {
    const target = new EventTarget()
    target.addEventListener('event', fail)
    target.dispatchEvent(new Event('event'))
  },
}

/** Its second part comes from a timer, which then fails. */
function failingTimerBody() {
  let pulls = 0
  const pull = async body => {
    if (pulls++ < 3) return body.enqueue(encode('a'))
    await new Promise(resolve => {
      setTimeout(() => {
        body.close()
        resolve()
        fail()
      })
    })
  }
  return new ReadableStream({ pull }, { highWaterMark: 0 })
}

export function createMachine() {
  return {
    name: 'faulty',
    apply(command, { reject }) {
      if (Buffer.from(command).toString() === 'reject') reject('REFUSED')
      APPLIES[Buffer.from(command).toString()]()
    },
    query: name => QUERIES[Buffer.from(name).toString()](),
    snapshot: () => encode(''),
    restore() {},
    routes: host =>
      new Hono()
        .get('/query/:bug', async c =>
          c.body(await host.query(c.req.raw, encode(c.req.param('bug')))),
        )
        .get('/later/:bug', async c => {
          await LATER[c.req.param('bug')](host, c.req.raw)
          return c.text('fine')
        })
        .get('/body', c => c.body(failingTimerBody()))
        .post('/apply/:bug', async c =>
          c.body(await host.propose(c.req.raw, encode(c.req.param('bug')))),
        ),
  }
}
