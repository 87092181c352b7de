import { setImmediate as nextTurn } from 'node:timers/promises'
import { Hono } from 'hono'
import t from 'tap'
import { bugProblem, fullProblem } from '../../src/machines/shared/client-problems.ts'
import { HostedRequest } from '../../src/machines/shared/hosted-request.ts'
import { machineHost, runRoute } from '../../src/machines/shared/machine-host.ts'
import type { Outcome } from '../../src/machines/shared/request-errors.ts'
import { OUTCOME_PROBLEMS, rejectionProblem } from '../../src/platform/http/reply.ts'
import { MemoryIdempotencyStore } from '../../src/sdk/engine/idempotency.ts'
import type { Idempotency, Result } from '../../src/sdk/engine/state-machine.ts'
import type { WebApp } from '../../src/sdk/machine/contract/api.ts'
import { CommandKeys } from '../../src/sdk/machine/contract/command-keys.ts'

const NODE = {
  id: 'node0',
  term: 1,
  leader: null,
  appliedIndex: 0,
  stalenessMs: 0,
  members: [],
} as never
const host = machineHost(() => NODE)
type Route = (run: (command: string) => Promise<unknown>) => Promise<unknown>

/** A state machine that lists its commands. Some words fail, and the first result of `lost` is unknown. */
function cluster() {
  const stored: string[] = []
  const keys: string[] = []
  const results = new MemoryIdempotencyStore()
  class Hosted extends HostedRequest {
    node = NODE
    runQuery = async () => new Uint8Array(0)
    routeFailed = () => bugProblem('a route has failed')
    async runCommand(bytes: Uint8Array, idempotency: Idempotency): Promise<Outcome> {
      const word = Buffer.from(bytes).toString()
      if (word === 'full') return { problem: fullProblem('it is full') }
      if (word === 'moved') return { problem: OUTCOME_PROBLEMS['not-leader'] }
      await nextTurn()
      keys.push(idempotency.key)
      const isLost = word === 'lost' && !stored.includes(word)
      const result = results.runOnce(
        idempotency,
        0,
        (): Result =>
          word === 'no'
            ? { kind: 'rejected', code: 'NO' }
            : { kind: 'done', value: Uint8Array.of(stored.push(word)) },
      )
      if (result.kind === 'rejected')
        return { problem: rejectionProblem(result.code), isRejection: true }
      this.state.noteWrite()
      return isLost ? { problem: OUTCOME_PROBLEMS.unknown } : new Uint8Array(0)
    }
  }
  const send = (app: WebApp) =>
    runRoute(app, new Request('http://agent/'), new Hosted(new CommandKeys('key')))
  return { stored, keys, send }
}

const appOf = (route: Route) =>
  new Hono().get('/', async c => {
    const returned = await route(word => host.propose(c.req.raw, Buffer.from(word)))
    return returned instanceof Response ? returned : c.text('done')
  })
const inTurn =
  (...words: string[]): Route =>
  async run => {
    for (const word of words) await run(word)
  }
const atOnce =
  (...words: string[]): Route =>
  run =>
    Promise.all(words.map(run))

t.test('each command takes effect once, also when the request is repeated', async t => {
  const cases: [Route, string, string][] = [
    [inTurn('a', 'b'), '200 200', 'a b'],
    [inTurn('a', 'a', 'a'), '200 200', 'a a a'],
    [atOnce('a', 'a', 'b'), '200 200', 'a a b'],
    [inTurn('a', 'lost', 'b'), '504 200', 'a lost b'],
    [
      run =>
        run('lost')
          .catch(() => run('lost'))
          .then(() => run('b')),
      '200 200',
      'lost b',
    ],
    [run => run('no').catch(() => run('b')), '200 200', 'b'],
    [inTurn('a', 'no'), '422 422', 'a'],
    [inTurn('a', 'full'), '500 500', 'a'],
    [inTurn('a', 'moved'), '504 504', 'a'],
    [atOnce('moved', 'a'), '504 504', 'a'],
    [atOnce('moved', 'moved'), '421 421', ''],
    [run => run('moved').finally(() => run('a')), '504 504', 'a'],
    [run => Promise.all([run('moved'), nextTurn().then(() => run('a'))]), '421 421', ''],
  ]
  for (const [at, [route, statuses, effects]] of cases.entries()) {
    const { stored, send } = cluster()
    const first = await send(appOf(route))
    const second = await send(appOf(route))
    await nextTurn().then(() => nextTurn())
    const promisesNoChange = (await first.text()).includes('nothing was changed')
    t.strictSame(
      [`${first.status} ${second.status}`, stored.join(' '), promisesNoChange],
      [statuses, effects, effects === ''],
      `case ${at}`,
    )
  }
})

t.test('only a clean request responds with 421, or says that nothing was changed', async t => {
  const own = (status: number) => new Response('own', { status })
  const ours = (run, word) => run(word).catch(error => error.getResponse())
  const cases: [string, Route, number, string][] = [
    ["the author's 421", async () => own(421), 421, ''],
    ['the same after a command', run => run('a').then(() => own(421)), 500, 'a'],
    ['the same while one is under way', async run => void run('a') ?? own(421), 500, 'a'],
    [
      'a command after it',
      async run => void nextTurn().then(() => ours(run, 'a')) ?? own(421),
      421,
      '',
    ],
    ["the author's 503 after a command", run => run('a').then(() => own(503)), 503, 'a'],
    [
      'a command after our 421 was made',
      run => ours(run, 'moved').then(made => run('a').then(() => made)),
      504,
      'a',
    ],
    [
      'the same for 507',
      run => ours(run, 'full').then(made => run('a').then(() => made)),
      504,
      'a',
    ],
  ]
  for (const [name, route, status, effects] of cases) {
    const { stored, send } = cluster()
    const response = await send(appOf(route))
    await nextTurn().then(() => nextTurn())
    t.strictSame(
      [response.status, stored.join(' '), response.headers.get('x-raft-claim')],
      [status, effects, null],
      name,
    )
  }
})

t.test('the key of another request runs no command', async t => {
  const { stored, keys, send } = cluster()
  await send(appOf(inTurn('a', 'b')))
  t.strictSame(keys, ['key', 'LHDhK3oGRvkiefQnx7OOczTY5Tic_xZ6HcMOc_gmtoM#1'], 'the stored keys')
  t.equal((await send(appOf(atOnce('x', 'b', 'c')))).status, 422)
  t.equal((await send(appOf(inTurn('a', 'x', 'c')))).status, 422)
  t.strictSame(stored, ['a', 'b'])
})

t.test("onError does not turn the host's errors into 500", async t => {
  const sorry = () => new Response('sorry', { status: 500, headers: { vary: 'Origin' } })
  const cases: [WebApp, number][] = [
    [appOf(inTurn('no')).onError(sorry), 422],
    [appOf(inTurn('moved')).onError(sorry), 421],
    [appOf(inTurn('lost')).onError(sorry), 504],
    [new Hono().route('/', appOf(inTurn('moved')).onError(sorry)), 421],
    [appOf(run => run('no').catch(sorry)), 500],
    [appOf(run => run('no').catch(() => JSON.parse(''))).onError(sorry), 500],
  ]
  for (const [app, status] of cases) {
    const response = await cluster().send(app)
    t.strictSame([response.status, response.headers.get('vary')], [status, 'Origin'])
  }
})
