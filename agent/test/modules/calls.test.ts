import { Hono } from 'hono'
import t from 'tap'
import { notServingProblem } from '../../src/framework/http/reply.ts'
import { RESULT_DROPPED, Rejection } from '../../src/machine/contract/rejection.ts'
import { Call } from '../../src/modules/process/calls.ts'
import {
  decodeList,
  decodeReply,
  encodeReply,
} from '../../src/modules/process/sent-commands/messages.ts'
import { runRoute } from '../../src/modules/shared/machine-host.ts'

const NODE = { id: 'gw1', leader: 'gw2', members: [{ id: 'gw2', address: 'gw2:8185' }] }
const VISITOR = { address: '::1', user: null, token: null, site: {} }
const RESULT = Buffer.from('1\n')

function callWith(request, { refusal = null, proposed = null } = {}) {
  const sent = []
  const watchers = []
  const context = {
    agent: { view: { node: NODE }, call: async () => refusal },
    runner: { propose: async () => proposed, query: async () => ({ value: RESULT }) },
    watched: { add: (_, watched) => watchers.push(watched) },
    openRoutes: new Set(),
    steps: { turn: async () => {} },
    send: response => sent.push(response),
  }
  const usual = { search: '', headers: [], body: '', idempotencyKey: null, caller: VISITOR }
  const call = new Call(context, { ...usual, mayWrite: true, mayWatch: true, ...request })
  return { call, sent, watchers, context }
}

t.test("the errors of a visitor's route name no node", async t => {
  const full = new Rejection('NO_SPACE', { message: 'the car park is full' })
  for (const [outcome, expected] of [
    [{ proposed: { value: full } }, /the car park is full/],
    [{ proposed: 'unknown' }, /may still take effect/],
    [{ refusal: notServingProblem('gw1 is behind') }, /not available/],
  ]) {
    for (const app of [new Hono(), new Hono().onError((error, c) => c.text(error.message))]) {
      const { call } = callWith({}, outcome)
      app.get('/', () => call.propose(RESULT))
      const text = await (await runRoute(app, new Request('http://agent/'), call)).text()
      t.notMatch(text, /gw\d/)
      t.match(text, expected)
    }
  }
})

async function watch(request, auth) {
  const { call, sent, watchers } = callWith(request)
  if (auth !== undefined) call.caller = { ...call.caller, auth }
  call.respond(200, { 'content-type': 'application/json' }, await call.query(Buffer.from('q')))
  return { status: sent[0].status, lifetimeMs: watchers[0]?.lifetimeMs }
}

t.test('a long request is not watched, whichever part is long', async t => {
  const long = ' '.repeat(17_000)
  t.equal((await watch({})).status, 200)
  for (const request of [{ body: long }, { search: long }, { headers: ['a', long] }])
    t.equal((await watch(request)).status, 406)
})

t.test('a watch with credentials has a lifetime', async t => {
  const inSeconds = seconds => ({ exp: Date.now() / 1000 + seconds })
  t.equal((await watch({})).lifetimeMs, undefined)
  for (const [request, auth, min, max] of [
    [{ caller: { ...VISITOR, user: 'ann' } }, undefined, 300, 600],
    [{}, null, 300, 600],
    [{}, { exp: 'never' }, 300, 600],
    [{}, { exp: 12 }, 300, 600],
    [{}, inSeconds(1e9), 300, 600],
    [{}, inSeconds(100), 50, 101],
    [{}, inSeconds(-5), 1, 1],
  ]) {
    const seconds = (await watch(request, auth)).lifetimeMs / 1000
    t.ok(seconds >= min && seconds <= max, `${JSON.stringify(auth)}: ${seconds} s`)
  }
})

t.test('a dropped result gives 410, and its route runs no further command', async t => {
  for (const value of [RESULT_DROPPED, { kind: 'rejected', code: 'dropped' }]) {
    const proposed = { value }
    const { call } = callWith({ idempotencyKey: 'key' }, { proposed })
    const expected = { status: 410, code: 'RESULT_DROPPED', message: /took effect.*stored$/ }
    await t.rejects(call.propose(RESULT), expected)
    proposed.value = { kind: 'done', value: RESULT }
    await t.rejects(call.propose(Buffer.from('undo')), expected)
  }
})

t.test(
  'a stored failure has the first message for the route, and advice for the client',
  async t => {
    const stored = { value: new Rejection('failed:500:INTERNAL', { message: '' }) }
    for (const caller of [VISITOR, { ...VISITOR, site: null }]) {
      const run = proposed => callWith({ idempotencyKey: 'key', caller }, { proposed }).call
      const first = await run({ thrown: new Error('a bug') })
        .propose(RESULT)
        .catch(error => error)
      const again = await run(stored)
        .propose(RESULT)
        .catch(error => error)
      t.equal(again.message, first.message)
      t.match(await again.getResponse().text(), /new key/)
      const reply = encodeReply({
        outcomes: [await run(stored).attempt(RESULT)],
        hasWritten: false,
        sequence: 1,
      })
      t.equal(
        decodeReply(reply.toString('latin1')).outcomes[0].message,
        first.message,
        'at a follower',
      )
    }
  },
)

t.test('a route may have an effect while its waitUntil is pending', async t => {
  const { call } = callWith({})
  t.equal(call.mayHaveEffect, false)
  const kept = call.keep(Promise.resolve())
  t.equal(call.mayHaveEffect, true)
  await kept
  t.equal(call.mayHaveEffect, false)
})

t.test('a command that waits too long is dropped only until its route has responded', async t => {
  for (const [hasResponded, expected] of [
    [false, 'refused'],
    [true, 'stored'],
  ]) {
    const { call, context } = callWith({ waitMs: 0, mayWatch: false })
    context.runner.propose = async ({ waitsUntil }) => {
      if (!Number.isFinite(waitsUntil)) return { value: { kind: 'done', value: RESULT }, index: 1 }
      if (hasResponded) call.respond(202, {}, '')
      return 'dropped'
    }
    call.beginRoute()
    const outcome = call.propose(RESULT).then(() => 'stored')
    t.equal(await outcome.catch(() => 'refused'), expected)
  }
})

t.test(
  "a request that meets another's REQUEST_MOVED leaves, or begins again only once",
  async t => {
    const { call: first } = callWith({})
    first.beginAgain()
    const kept = first.propose(RESULT)
    const app = new Hono().get('/', () => kept)
    for (const [request, expected] of [
      [{ followsLeader: true }, ['not-leader']],
      [{}, ['again']],
      [{ hasBegunAgain: true }, []],
    ]) {
      const { call, sent, context } = callWith(request)
      context.agent.view.node = { ...NODE, featureLevel: 10 }
      await runRoute(app, new Request('http://agent/'), call)
      t.strictSame(
        sent.map(({ kind }) => kind),
        expected,
      )
    }
  },
)

t.test(
  'G7: with a key, only the same commands may follow a list that the leader has refused',
  async t => {
    for (const [idempotencyKey, names, expected] of [
      ['key', ['charge', 'invoice', 'charge'], ['charge']],
      ['key', ['charge', 'charge', 'mail'], ['charge', 'charge', 'mail']],
      [null, ['charge', 'invoice'], ['charge', 'invoice']],
    ]) {
      const { call, context } = callWith({ idempotencyKey, followsLeader: true })
      const lists = []
      const reply = encodeReply({ outcomes: [RESULT], hasWritten: true, sequence: 1 })
      context.clock = { immediate: setImmediate }
      context.agent.view.sendsCommands = true
      context.agent.call = async (_, { body }) =>
        lists.push(decodeList(body).commands[0].name) === 1
          ? notServingProblem('busy')
          : { body: reply.toString('latin1'), index: 1 }
      call.beginRoute()
      for (const name of names) await call.delegate({ name, json: '' }).catch(() => {})
      t.strictSame(lists, expected)
    }
  },
)

t.test('the leader hears that a route is over, also if its client has left first', async t => {
  for (const steps of [
    ['conclude', 'endRoute'],
    ['endRoute', 'conclude'],
  ]) {
    const { call, context } = callWith({ idempotencyKey: 'key', followsLeader: true })
    const reply = encodeReply({ outcomes: [RESULT], hasWritten: true, sequence: 1 })
    const told = []
    context.clock = { immediate: setImmediate }
    context.agent = {
      view: { sendsCommands: true, node: { ...NODE, featureLevel: 10 } },
      call: async () => ({ body: reply.toString('latin1'), index: 1 }),
      tell: (_, _request, isOver) => told.push(isOver),
    }
    call.beginRoute()
    await call.delegate({ name: 'charge', json: '' })
    const isOverAfter = step => {
      call[step](200)
      return told.includes(true)
    }
    t.strictSame(steps.map(isOverAfter), [false, true])
  }
})

t.test('without a leader, only one query of a route waits for a barrier', async t => {
  const { call, context } = callWith({ followsLeader: true, mayWatch: false })
  let waits = 0
  context.clock = { immediate() {} }
  context.barriers = {
    pass: async () => {
      waits++
      return null
    },
  }
  context.agent.view = { sendsCommands: true, node: { ...NODE, leader: null } }
  call.beginRoute()
  void call.delegate({ name: 'count', json: '' })
  for (let n = 0; n < 3; n++) await call.query(RESULT)
  t.equal(waits, 1)
  context.agent.view.node = NODE
  await call.query(RESULT)
  t.equal(waits, 2, 'a new leader is asked again')
})

t.test('a route that tries again after any error stops once its request has moved', async t => {
  const { call } = callWith({})
  call.beginAgain()
  let attempts = 0
  async function route() {
    while (++attempts < 10_000) await call.propose(RESULT).catch(() => {})
  }
  void route()
  await new Promise(setImmediate)
  t.equal(attempts, 101)
})
