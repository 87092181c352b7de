import { Writable } from 'node:stream'
import { setImmediate as nextTurn } from 'node:timers/promises'
import t from 'tap'
import { until } from '../../../scripts/lib/until.ts'
import { Streams } from '../../src/machines/agent/requests/streams/streams.ts'
import { WatchedQueries } from '../../src/machines/process/watching/watched-queries.ts'
import type { NewResult } from '../../src/machines/shared/protocol.ts'
import { type Caller, NO_CALLER } from '../../src/sdk/machine/contract/caller.ts'
import { promisedMs } from '../busy-host.ts'

t.test('equal queries share an evaluation, unless it reads a caller who differs', async t => {
  const view = { sequence: 0 }
  const got: (string | null)[] = []
  let evaluations = 0
  let evaluate: (caller: () => Caller) => string | null
  const push = async (results: readonly NewResult[]) => {
    for (const { requests, body } of results) for (const request of requests) got[request] = body
    return 0
  }
  const watched = new WatchedQueries(
    { view, push, end: error => t.error(error) },
    {
      async query(_, { caller }) {
        evaluations++
        const text = evaluate(caller)
        return text === null
          ? { thrown: 'no', ms: 0 }
          : { value: Buffer.from(text), index: 0, ms: 0 }
      },
    },
  )
  const callers = [
    { user: 'a' },
    { user: 'a' },
    { user: 'b' },
    { auth: new Set('c') },
    { auth: new Set('d') },
  ]
  for (const [request, own] of callers.entries())
    watched.add(request, {
      bytes: Buffer.from('q'),
      caller: { ...NO_CALLER, ...own },
      value: Buffer.from(''),
      sequence: 0,
      ms: 0,
    })

  const nameOf = ({ user, auth }: Caller) => user ?? [...auth].join()
  const changes: [typeof evaluate, number, string][] = [
    [() => 'x', 1, '["x","x","x","x","x"]'],
    [() => 'x', 1, '[]'],
    [caller => nameOf(caller()), 4, '["a","a","b","c","d"]'],
    [() => 'y', 4, '["y","y","y","y","y"]'],
    [() => 'z', 1, '["z","z","z","z","z"]'],
    [caller => (caller().user === 'a' ? null : 'w'), 4, '[null,null,"w","w","w"]'],
  ]
  for (const [next, count, results] of changes) {
    evaluate = next
    evaluations = 0
    got.length = 0
    view.sequence++
    watched.wake()
    await until('they are evaluated', () => evaluations >= count)
    await nextTurn()
    t.strictSame([evaluations, JSON.stringify(got)], [count, results])
  }
})

t.test('a watch ends with its lifetime, unless its client has left', async t => {
  const got: NewResult[] = []
  const push = async results => got.push(...results)
  const watched = new WatchedQueries({ view: { sequence: 0 }, push }, {})
  const query = { bytes: 'q', caller: NO_CALLER, value: '', sequence: 0, ms: 0 }
  for (const [request, lifetimeMs] of [undefined, 1, 5].entries())
    watched.add(request, { ...query, lifetimeMs })
  watched.remove(1)
  await until('one has ended', () => got.length > 0)
  t.strictSame(got, [{ requests: [2], body: null }])
})

function watch(streams: Streams, id: number, { site = null, mayRead = () => true } = {}) {
  const origin = { request: { id, headers: [], caller: { site } }, process: { tell() {} }, mayRead }
  return streams.open(
    { ...origin, holder: { machine: 'a', caller: 'a' } },
    { isWatched: true, headers: {}, body: '0\n' },
  )
}

t.test('a slow client gets the newest result, and none once its token is revoked', async t => {
  const streams = new Streams(() => 7)
  let mayRead = true
  const events: string[] = []
  let readNext = () => {}
  const client = new Writable({
    highWaterMark: 1,
    write(chunk, _, done) {
      events.push(String(chunk).replace(/^retry: \d+\n/, ''))
      readNext = done
    },
  })
  watch(streams, 1, { mayRead: () => mayRead }).stream.pipe(client)
  for (const body of ['1\n', '2\n', '3\n']) await streams.push([{ requests: [1], body }])
  readNext()
  mayRead = false
  await streams.push([{ requests: [1], body: '4\n' }])
  readNext()
  await until('the stream has ended', () => streams.watchers === 0)
  t.strictSame(events, ['id: 7\ndata: 0\n\n', 'id: 7\ndata: 3\n\n'])
})

t.test('watchers are limited, and visitors leave a part to others', async t => {
  const streams = new Streams(() => 0)
  const open = []
  for (const [site, limit] of [
    [{}, 5250],
    [null, 7000],
  ]) {
    while (open.length < limit) open.push(watch(streams, open.length, { site }).stream)
    t.hasStrict(watch(streams, -1, { site }), { status: 429, code: 'TOO_MANY_WATCHES' })
  }
  for (const stream of open) stream.destroy()
  await until('all are gone', () => streams.watchers === 0)
  t.ok(watch(streams, 0).stream.destroy())
})

t.test("one caller's slow queries hold up no quick one, and take turns with others", async t => {
  const view = { sequence: 0 }
  const evaluated: string[] = []
  let endSlowQuery = () => {}
  const slowQuery = new Promise<void>(resolve => {
    endSlowQuery = resolve
  })
  const query = async (_, { bytes }) => {
    if (bytes === 'a1') await slowQuery
    evaluated.push(bytes)
    return { value: Buffer.from(''), ms: 0 }
  }
  const watched = new WatchedQueries({ view, end: error => t.error(error) }, { query })
  const usual = { caller: NO_CALLER, value: '', sequence: 0 }
  for (const [request, [bytes, ms]] of Object.entries({ a1: 50, a2: 50, b: 90, c: 1 }).entries())
    watched.add(request, { ...usual, bytes, callerId: bytes[0], ms })
  for (const sequence of [1, 2]) {
    view.sequence = sequence
    watched.wake()
    await until('the quick query is evaluated', () => evaluated.length === sequence)
  }
  endSlowQuery()
  await until('all have the newest state', () => evaluated.length === 6)
  t.strictSame(
    evaluated.filter(name => name !== 'a1'),
    ['c', 'c', 'b', 'a2'],
  )
})

t.test("one caller's queries that have become slow hold up no quick one", async t => {
  const view = { sequence: 0 }
  const evaluated: string[] = []
  let last: Promise<unknown> = Promise.resolve()
  // Like the runner, it does one thing at a time.
  const query = (_, { bytes, callerId, isAbandoned }) => {
    last = last
      .then(() => nextTurn())
      .then(() => {
        if (isAbandoned?.()) return 'dropped'
        evaluated.push(`${callerId} ${bytes}`)
        return { value: Buffer.from(''), ms: bytes === 'a1' ? 50 : 0 }
      })
    return last
  }
  const watched = new WatchedQueries({ view, end: error => t.error(error) }, { query })
  const usual = { caller: NO_CALLER, value: '', sequence: 0, ms: 0 }
  const watchers = ['a a1', 'a a2', 'a shared', 'b shared', 'b b1', 'b left']
  for (const [request, [callerId, bytes]] of watchers.map(each => each.split(' ')).entries())
    watched.add(request, { ...usual, bytes, callerId })
  view.sequence++
  watched.wake()
  await nextTurn()
  watched.remove(5)
  await until('all are evaluated', () => evaluated.length >= 4)
  t.strictSame(evaluated, ['watchers a1', 'watchers shared', 'watchers b1', 'slow watchers a2'])
})

t.test('the quick queries do not rest for one that has become slow', async t => {
  const view = { sequence: 0 }
  let quickOnes = 0
  const query = async (_, { bytes }) => {
    if (bytes === 'b') {
      quickOnes++
      return { value: Buffer.from(''), ms: 0 }
    }
    const start = process.cpuUsage()
    while (process.cpuUsage(start).user < 400_000);
    return { thrown: 'too long', ms: 400 }
  }
  const watched = new WatchedQueries({ view, push: async () => 0 }, { query })
  for (const [request, bytes] of ['a', 'b'].entries())
    watched.add(request, {
      caller: NO_CALLER,
      value: '',
      sequence: 0,
      ms: 0,
      bytes,
      callerId: bytes,
    })
  view.sequence++
  watched.wake()
  await until('the first pass has run', () => quickOnes === 1)
  const start = performance.now()
  view.sequence++
  watched.wake()
  await until('the second pass has run', () => quickOnes === 2)
  t.ok(performance.now() - start < promisedMs(2_000), 'that rest would take 3 s')
})
