/** The agent's requests for one state machine, with processes that only record what they are told. */
import { setImmediate as nextTurn } from 'node:timers/promises'
import t from 'tap'
import { Requests } from '../../src/machines/agent/requests/requests.ts'
import { OTHER_VERSION } from '../../src/machines/shared/client-problems.ts'
import { CULPRIT_REST_MS } from '../../src/machines/shared/handler-note.ts'
import { notServingProblem } from '../../src/platform/http/reply.ts'
import { WAITING_LIMITS } from '../../src/store/node/write-queue.ts'
import { ManualClock } from '../store/node/manual-clock.ts'

const OK = {
  kind: 'response',
  status: 200,
  headers: {},
  body: 'done',
  index: 7,
  verdict: 'answered',
  hasWritten: false,
  isWatched: false,
}
const EVENTS = ['Accept', 'text/event-stream']

class Process {
  readonly served = []
  readonly left = []

  tell(what, value) {
    if (what === 'serve') this.served.push(...value)
    if (what === 'clientLeft') this.left.push(value)
  }

  get paths() {
    return this.served.map(({ path }) => path)
  }
}

class Scene {
  readonly clock = new ManualClock()
  readonly requests = new Requests(
    { clock: this.clock, node: { status: () => ({ appliedIndex: 7 }) } },
    () => this.destination,
    () => this.deployment,
  )
  deployment = 'first'
  destination = new Process()

  /** `answers` gets all that the client is told. */
  add(kind, { path = '/a', from = '10.0.0.1', isUpload = false, ...fields } = {}) {
    const caller = { address: from, user: null, token: null, site: {} }
    const method = kind === 'read' ? 'GET' : 'POST'
    const request = { method, path, search: '', headers: [], body: '', caller, ...fields }
    const connection = { destroyed: false }
    const holder = { machine: 'm', caller: from }
    const client = { kind, holder, waitLimit: { connection }, isUpload, mayRead: () => true }
    const answers = []
    const leave = this.requests.add(request, client, answer => answers.push(answer))
    return { id: request.id, answers, leave, connection }
  }

  async after(ms = 0) {
    this.clock.advance(ms)
    this.requests.dispatchSoon()
    await nextTurn()
  }

  /** Ends the process, and puts another in its place. */
  async restart(ending) {
    const ended = this.destination
    this.destination = new Process()
    const usual = { handler: null, part: null, isFromOutside: false }
    this.requests.onEnd(ended, ending && { ...usual, ...ending })
    await this.after()
  }

  respond({ id }, response = OK, process = this.destination) {
    this.requests.respond(process, [{ ...response, id }])
  }
}

const statusesOf = ({ answers }) => answers.map(({ status }) => status)

t.test('requests wait for a process, reach it in order, and get one answer', async t => {
  const scene = new Scene()
  scene.destination = null
  const write = scene.add('write', { path: '/first' })
  const read = scene.add('read', { path: '/second' })
  await scene.after(1_000)
  scene.destination = new Process()
  await scene.after()
  t.strictSame(scene.destination.paths, ['/first', '/second'])
  t.strictSame(
    scene.destination.served.map(({ waitMs }) => waitMs),
    [17_000, 12_000],
    'the process learns how long they may still wait',
  )
  scene.respond(read, OK, new Process())
  t.strictSame(read.answers, [], 'another process cannot answer')
  scene.requests.begin([write.id])(true)
  for (const each of [write, read, write]) scene.respond(each)
  t.strictSame([write, read].map(statusesOf), [[200], [200]])
  t.hasStrict(write.answers[0], { body: 'done', hasWritten: true })
  t.hasStrict(read.answers[0], { body: 'done', hasWritten: false })
  t.equal(scene.requests.hasAnyIn(scene.destination), false)
})

t.test(
  'without a process, a request gets 503 after its wait, or when its client leaves',
  async t => {
    const scene = new Scene()
    scene.destination = null
    const all = [scene.add('read'), scene.add('write'), scene.add('write')]
    all[2].connection.destroyed = true
    for (const [ms, statuses] of [
      [13_000, [[], [], [503]]],
      [1, [[503], [], [503]]],
      [5_000, [[503], [503], [503]]],
    ]) {
      await scene.after(ms)
      t.strictSame(all.map(statusesOf), statuses)
    }
  },
)

t.test('a state machine that cannot serve says why', async t => {
  const problem = notServingProblem('it has halted')
  const scene = new Scene()
  scene.requests.onlyLocalReads = problem
  const refused = [scene.add('write'), scene.add('read', { search: '?consistent' })]
  scene.add('read', { path: '/local' })
  await scene.after()
  t.strictSame(scene.destination.paths, ['/local'])
  scene.destination = problem
  refused.push(scene.add('read'))
  await scene.after()
  for (const { answers } of refused) t.strictSame(answers, [problem])
})

t.test('a process can hand a request back', async t => {
  for (const [kind, statuses, paths] of [
    ['again', [], ['/a', '/a']],
    ['not-leader', [421], ['/a']],
    ['gone', [504], ['/a']],
  ]) {
    const scene = new Scene()
    const asked = scene.add('read')
    await scene.after()
    scene.respond(asked, { kind })
    await scene.after()
    t.strictSame([statusesOf(asked), scene.destination.paths], [statuses, paths], kind)
  }
})

t.test('when a process ends, no request that may have written runs again', async t => {
  const own = { handler: { request: 0 } }
  for (const [what, ending, proposals, status] of [
    ['in the handler of another', { handler: { request: 9 } }, [], null],
    ['in work of its own', { part: 'a snapshot' }, [], null],
    ['for an unknown reason', {}, [], null],
    ['in its handler', own, [], 500],
    ['in its handler, killed from outside', { ...own, isFromOutside: true }, [], null],
    ['after a deployment', null, [], 500],
    ['after a batch that was refused', {}, [false], null],
    ['during a batch', {}, [null], 504],
    ['after a batch', {}, [true], 504],
    ['after a batch, and one that was refused', {}, [true, false], 504],
    ['in its handler, after a batch', own, [true], 504],
    ['after a deployment and a batch', null, [true], 504],
  ]) {
    const scene = new Scene()
    const asked = scene.add('write')
    await scene.after()
    for (const effect of proposals) {
      const end = scene.requests.begin([asked.id])
      if (effect !== null) end(effect)
    }
    await scene.restart(ending)
    const expected = status === null ? [[], ['/a']] : [[status], []]
    t.strictSame([statusesOf(asked), scene.destination.paths], expected, what)
  }
})

t.test('a request that may have ended two processes gets 500', async t => {
  for (const ending of [{}, { handler: { request: 0 }, isFromOutside: true }]) {
    const scene = new Scene()
    const asked = scene.add('read')
    await scene.after()
    scene.clock.advance(20_000)
    await scene.restart(ending)
    t.strictSame(scene.destination.paths, ['/a'], 'it has its whole wait again')
    await scene.restart(ending)
    t.strictSame([statusesOf(asked), scene.destination.paths], [[500], []])
  }
})

t.test('a caller who has ended a process rests, while the others go on', async t => {
  const scene = new Scene()
  const { id } = scene.add('read', { path: '/endless' })
  scene.add('read', { path: '/same' })
  scene.add('read', { path: '/other', from: '10.0.0.2' })
  await scene.after()
  await scene.restart({ handler: { request: id } })
  t.strictSame(scene.destination.paths, ['/other'])
  await scene.after(CULPRIT_REST_MS)
  t.strictSame(scene.destination.paths, ['/other', '/same'])
})

t.test('a process learns of a client that leaves before its answer', async t => {
  const scene = new Scene()
  const open = scene.add('read')
  const answered = scene.add('read')
  await scene.after()
  scene.respond(answered)
  open.leave()
  answered.leave()
  t.strictSame(scene.destination.left, [open.id])
  t.equal(scene.requests.hasAnyIn(scene.destination), true, 'the request may keep it busy')
})

t.test("one caller's writes wait for room in the process, and leave some to others", async t => {
  const scene = new Scene()
  const writes = Array.from({ length: 2_000 }, () => scene.add('write'))
  await scene.after()
  const { served } = scene.destination
  const taken = served.length
  t.equal(taken, 1_024)
  scene.add('write', { path: '/other', from: '10.0.0.2' })
  scene.add('read', { path: '/read' })
  await scene.after()
  t.strictSame(scene.destination.paths.slice(taken), ['/other', '/read'])
  for (const write of writes.slice(0, 2)) scene.respond(write)
  await scene.after()
  t.equal(served.at(-1).id, writes[taken].id, 'the next one follows')
  await scene.after(WAITING_LIMITS.ms)
  t.strictSame([writes[2], writes.at(-1)].map(statusesOf), [[], [503]])
})

t.test('unanswered requests have a limited memory, which their answers free', async t => {
  const scene = new Scene()
  const body = 'x'.repeat(WAITING_LIMITS.bytes / 2)
  const large = [1, 2, 3].map(() => scene.add('write', { body }))
  const other = scene.add('write', { from: '10.0.0.2' })
  t.strictSame([...large, other].map(statusesOf), [[], [], [503], []])
  await scene.after()
  for (const each of [large[0], other]) scene.respond(each)
  t.strictSame(statusesOf(scene.add('write', { body })), [])
})

t.test('a watcher starts again rather than get an older result than it has seen', async t => {
  const scene = new Scene()
  const watcher = scene.add('read', { headers: [...EVENTS, 'Last-Event-ID', '7'] })
  await scene.after()
  scene.respond(watcher, { ...OK, body: '1\n', isWatched: true, index: 6 })
  await scene.after()
  const { served, left } = scene.destination
  t.strictSame([watcher.answers, left, served.length], [[], [watcher.id], 2])
  scene.respond(watcher, { ...OK, body: '1\n', isWatched: true, index: 6 })
  t.strictSame(watcher.answers, [], 'a result that was under way is dropped')
  scene.respond(served[1], { ...OK, body: '2\n', isWatched: true })
  t.strictSame(statusesOf(watcher), [200])
  watcher.answers[0].stream.destroy()
})

const routeAt = (stage, id = 'route') => ({ route: { id, deployment: 'first', stage } })

t.test("a route's commands run only on its own version", async t => {
  const scene = new Scene()
  const sent = scene.add('write', routeAt('written'))
  await scene.after()
  t.strictSame(scene.destination.paths, ['/a'])
  scene.deployment = 'second'
  scene.respond(sent, { kind: 'again' })
  const late = scene.add('write', routeAt('unwritten'))
  await scene.after()
  for (const { answers } of [sent, late]) t.strictSame(answers, [OTHER_VERSION])
  t.strictSame(scene.destination.paths, ['/a'])
})

t.test('a route that has written or returned does not wait for room in the process', async t => {
  const scene = new Scene()
  for (let count = 0; count < 1_024; count++) scene.add('write')
  for (const stage of ['unwritten', 'written', 'returned'])
    scene.add('write', { path: `/${stage}`, ...routeAt(stage) })
  await scene.after()
  t.strictSame(scene.destination.paths.slice(1_024), ['/written', '/returned'])
})

t.test("another node's route is open for a minute after its last command", async t => {
  const scene = new Scene()
  const { requests } = scene
  const write = fields => requests.begin([scene.add('write', fields).id])
  scene.add('write', routeAt('unwritten', 'waiting'))
  for (const fields of [{}, routeAt('returned', 'late'), routeAt('unwritten')]) write(fields)
  t.equal(requests.remoteRoutes.open.count(), 1)
  scene.clock.advance(30_000)
  write(routeAt('written'))
  scene.clock.advance(59_999)
  t.equal(requests.remoteRoutes.open.count(), 1)
  scene.clock.advance(1)
  t.equal(requests.remoteRoutes.open.count(), 0)
})

t.test('no deployment waits for the routes of an agent or a process that has gone', async t => {
  const scene = new Scene()
  const { requests } = scene
  const { remoteRoutes } = requests
  const links = (...peers) => peers.map(peer => ({ peer, connected: true }))
  for (const id of ['a p 1', 'a p 2', 'a q 1', 'ab p 1', 'b p 1', 'b p 12'])
    requests.begin([scene.add('write', routeAt('unwritten', id)).id])
  remoteRoutes.update({ role: 'leader', links: links('a', 'ab', 'b') })
  const counts = [
    () => remoteRoutes.noteEnd({ id: 'b p 1' }),
    () => remoteRoutes.noteEnd({ id: 'a p ', isOver: true }),
    () => remoteRoutes.update({ role: 'leader', links: links('ab', 'b') }),
    () => remoteRoutes.update({ role: 'follower', links: links('ab', 'b') }),
  ].map(step => step() ?? remoteRoutes.open.count())
  t.strictSame(counts, [5, 3, 2, 0])
  requests.begin([scene.add('write', routeAt('unwritten', 'a q 2')).id])
  remoteRoutes.update({ role: 'leader', links: [{ peer: 'a', connected: false }] })
  t.equal(remoteRoutes.open.count(), 0, 'nor for one whose command has run after that')
})

t.test('a refused stream says that nothing was changed only if its process agrees', async t => {
  for (const [isClean, hasWritten, status] of [
    [true, false, 503],
    [false, false, 504],
    [true, true, 504],
  ]) {
    const scene = new Scene()
    scene.destination.call = async () => isClean
    scene.requests.streams.open = () => notServingProblem('no room')
    const asked = scene.add('read')
    await scene.after()
    scene.respond(asked, { ...OK, body: null, hasWritten })
    await scene.after()
    t.strictSame(statusesOf(asked), [status])
  }
})

t.test('a response has the log index of the commands that its route has sent', async t => {
  const scene = new Scene()
  const asked = scene.add('read')
  await scene.after()
  for (const index of [12, 9]) scene.requests.noteLeadersIndex(asked.id, index)
  scene.respond(asked)
  t.equal(asked.answers[0].index, 12)
})

t.test('an upload whose client has left stays until its command cannot wait any more', async t => {
  const scene = new Scene()
  const answered = scene.add('write', { isUpload: true })
  const endless = scene.add('write', { isUpload: true })
  await scene.after()
  answered.leave()
  endless.leave()
  await scene.after(17_000)
  t.strictSame(scene.destination.left, [])
  scene.respond(answered)
  await scene.after(1_000)
  t.strictSame(scene.destination.left, [endless.id])
})
