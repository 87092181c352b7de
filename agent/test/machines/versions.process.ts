// runs: calm

/** Deployments on real nodes: under traffic, refused, as the way out for a stuck state machine, and on nodes that come later. */
import { join } from 'node:path'
import t from 'tap'
import { type NodePlace, placeOf } from '../../../scripts/lib/layout.ts'
import { down } from '../../../scripts/lib/operations.ts'
import { restoreCluster } from '../../../scripts/lib/restoration.ts'
import { until } from '../../../scripts/lib/until.ts'
import { longTest, pace, sized } from '../tier.ts'
import { CALM, startCluster, temporaryDirectory } from '../whole-cluster/harness.ts'
import { machineOf, machinePid, Operator, post, send } from './deployed.ts'

t.setTimeout(15 * 60_000)

const seats = (name: string) => `import { defineMachine } from 'raft-nginx/machine'
export default defineMachine({
  name: 'seats',
  state: () => ({ taken: new Map<string, string>() }),
  commands: { reserve: ({ taken }, { seat, who }: Record<string, string>) => taken.set(seat, ${name}).get(seat) },
  queries: { all: ({ taken }) => Object.fromEntries(taken) },
})`

/** A route of one version cannot talk to `apply` or `query` of another. One request has two commands. */
const counter = (version: number) =>
  machineOf(
    'counter',
    'let count = 0',
    `apply: bytes => encode(count += decode(bytes).by${version}.amount),
    query: bytes => encode(decode(bytes).of${version}.is && count),
    snapshot: () => encode(count),
    restore: bytes => void (count = decode(bytes))`,
    `.get('/count', async c => c.body(await host.query(c.req.raw, encode({ of${version}: { is: true } }))))
    .post('/twice', async c => {
      const add = () => host.propose(c.req.raw, encode({ by${version}: { amount: 1 } }))
      await add()
      await new Promise(resume => setTimeout(resume, 10))
      return c.body(await add())
    })`,
  )

const cluster = await startCluster(t, { peers: 'tls' }, CALM)
const operator = new Operator(t, cluster)
const [first] = cluster.nodes as [NodePlace]
const allEqual = (texts: string[]) => [...new Set(texts)].map(text => JSON.parse(text))

t.test('a new version takes over at one point, and no request fails for it', async t => {
  await operator.deploy('seats.ts', seats('who'))
  await operator.deploy('counter.mjs', counter(1))
  const told: Record<string, string> = {}
  const failures: string[] = []
  let increments = 0
  let isDeploying = true
  const visit = async (node: NodePlace): Promise<void> => {
    for (let number = 0; isDeploying; number++) {
      const seat = `${node.id}-${number}`
      const responses = await Promise.all([
        post(node, 'seats/reserve', { seat, who: 'robin' }),
        post(node, 'counter/twice'),
        send(node, 'counter/count?consistent'),
        send(node, 'counter/count'),
      ])
      failures.push(...responses.flatMap(({ status, text }) => (status === 200 ? [] : text)))
      told[seat] = JSON.parse(responses[0].text)
      increments += 2
      await pace()
    }
  }
  const traffic = Promise.all(cluster.nodes.map(visit))
  await operator.deploy('seats.ts', seats('who.toUpperCase()'))
  for (let version = 2; version <= sized(3, 8); version++)
    await operator.deploy('counter.mjs', counter(version))
  await operator.deploy('seats.ts', seats('who'))
  isDeploying = false
  await traffic

  t.strictSame(failures, [])
  t.strictSame([...new Set(Object.values(told))].sort(), ['ROBIN', 'robin'])
  t.strictSame(allEqual(await operator.everywhere('seats/all')), [told])
  t.strictSame(allEqual(await operator.everywhere('counter/count')), [increments])
  t.match(await operator.deploy('seats.ts', seats('who')), /unchanged/)
  t.match(await operator.run('log'), /root@\S+ .*deployed version 3 of the state machine seats/)
  t.match(await operator.shown('seats'), { version: 3, errorCount: 0, problems: { length: 0 } })
})

t.test('code that fails a check changes nothing', async t => {
  const METHODS = {
    apply: 'apply: bytes => encode(count += 1)',
    query: 'query: () => encode(count)',
    snapshot: 'snapshot: () => encode(count)',
    restore: 'restore: bytes => void (count = decode(bytes))',
  }
  const changed = (methods: object, top = '') =>
    machineOf('counter', `let count = 0; ${top}`, Object.values({ ...METHODS, ...methods }).join())
  const SAMPLES = 'export const samples = [encode(1), encode(2)]'
  const REFUSED: readonly [string, RegExp][] = [
    [changed({}, 'throw new Error("no key")'), /loading fails: no key \(bad\.mjs:4\)/],
    [changed({}, 'process.exit(0)'), /ended in load: it exited/],
    [changed({ restore: 'restore: bytes => decode(bytes).a.b' }), /restore fails: TypeError/],
    [changed({ restore: 'async restore() {}' }), /restore must not be async/],
    [changed({ snapshot: 'snapshot: () => count' }), /snapshot must return bytes/],
    [
      changed({ restore: 'restore: bytes => void (count = decode(bytes) + 1)' }),
      /snapshot differs/,
    ],
    [changed({ apply: 'apply: bytes => decode(bytes).a.b' }, SAMPLES), /fails for samples\[0\]/],
    [
      changed(
        { apply: 'apply: bytes => encode(seen.add(decode(bytes)).size)' },
        `const seen = new Set(); ${SAMPLES}`,
      ),
      /samples\[1\] answers 2, but after a snapshot and restore 1/,
    ],
    [
      changed({
        snapshot: 'snapshot: () => encode({ count, seen: new Set([1]) })',
        restore: 'restore(bytes) { count = decode(bytes).count ?? decode(bytes) }',
      }),
      /so the snapshot loses it.*--force/,
    ],
    [changed({ query: '_: 0' }), /lacks the method query/],
    [changed({}).replace("'counter'", "'sql'"), /name of a built-in/],
  ]
  const before = await operator.shown('counter')
  for (const [source, message] of REFUSED)
    t.match(await operator.tryDeploy('bad.mjs', source), { code: 1, stderr: message })
  t.match(await operator.shown('counter'), { version: before.version, hash: before.hash })
  t.equal((await post(first, 'counter/twice')).status, 200)
})

t.test('a version whose snapshot loses something does not hand that over', async t => {
  const tickets = (snapshot: string, restore: string) =>
    machineOf(
      'tickets',
      'let state = { names: new Set(), next: 1 }',
      `apply(bytes) { state.names.add(decode(bytes)); return encode(state.next++) },
      query: () => encode([state.names.size, state.next]),
      snapshot: () => encode(${snapshot}),
      restore(bytes) { const { names = [], next = 1 } = decode(bytes); state = { names: new Set(${restore}), next } }`,
    )
  const whole = tickets('{ ...state, names: [...state.names] }', 'Array.from(names)')
  const shrinking = tickets(
    '{ ...state, names: [...state.names] }',
    'names.filter(name => name.length < 99)',
  )
  const LOSSES: readonly [string, RegExp][] = [
    [tickets('state', 'Object.keys(names)'), /writes the Set in the field names as \{\}/],
    [tickets('{ names: [...state.names] }', 'names'), /a recent command answers 2, but after/],
  ]
  for (const [source, message] of LOSSES) {
    await operator.deploy('tickets.mjs', source)
    for (const name of ['robin', 'alfred']) await post(first, 'tickets/', name)
    t.match(await operator.tryDeploy('tickets.mjs', whole), { code: 1, stderr: message })
    await operator.deploy('tickets.mjs', whole, '--replay')
    t.strictSame(allEqual(await operator.everywhere('tickets/all')), [[2, 3]])
    await post(first, 'tickets/', 'x'.repeat(2000))
    t.match(await operator.tryDeploy('tickets.mjs', shrinking), {
      code: 1,
      stderr: /has shrunk.*--force/,
    })
    await operator.run('machine', 'remove', 'tickets', '--yes')
  }
})

t.test('a stuck state machine has a way out that keeps its state', async t => {
  const notes = (snapshot: string, note = 'text') =>
    machineOf(
      'notes',
      'let notes = []',
      `apply(bytes) { const { text, cents } = decode(bytes); notes.push(cents ? BigInt(cents) : ${note}); return encode(String(notes.at(-1)).length) },
      query: () => encode(notes.length),
      snapshot: () => encode(${snapshot}),
      restore: bytes => void (notes = decode(bytes))`,
    )
  let stored = 0
  const writeUntilRefused = (text: string) =>
    until(
      'a command is refused',
      async () => {
        const response = await post(first, 'notes/', { text })
        if (response.status === 200) stored++
        return response.status === 507 ? response.text : null
      },
      120_000,
    )
  const problems = async () => (await operator.shown('notes')).problems.map(({ risk }) => risk)

  t.match(await operator.tryDeploy('notes.mjs', notes('notes'), '--max-state', '257'), {
    code: 2,
    stderr: /--max-state 257: a state in memory may have 256 MiB at most/,
  })
  await operator.deploy('notes.mjs', notes('notes'), '--max-state', '1')
  const withKey = (key: string) => post(first, 'notes/', { text: 'a' }, { 'Idempotency-Key': key })
  const early = await withKey('early')
  stored++
  t.match(await writeUntilRefused('x'.repeat(200_000)), /exceeds its limit of 1 MiB/)
  t.hasStrict(await withKey('early'), { status: 200, text: early.text }, 'a retry gets its result')
  t.equal((await withKey('late')).status, 507)
  t.match(await problems(), [/takes no commands/])
  t.strictSame(allEqual(await operator.everywhere('notes/count')), [stored], 'it can be read')
  t.match(await operator.tryDeploy('notes.mjs', notes('notes', 'String(text)')), {
    stderr: /--max-state/,
  })
  await operator.deploy('notes.mjs', notes('notes'), '--max-state', '8')
  t.equal((await post(first, 'notes/', { cents: '45' })).status, 200)
  stored++

  t.match(await writeUntilRefused('x'.repeat(900_000)), /snapshots fail/)
  t.match(await problems(), [/cannot store its state/])
  t.match((await operator.shown('notes')).errors, [
    { part: 'snapshot', message: /BigInt/, at: /^notes\.mjs:\d+$/ },
  ])
  const fixed = 'notes.map(note => String(note).slice(0, 9))'
  t.match(await operator.tryDeploy('notes.mjs', notes(fixed)), { code: 1, stderr: /--replay/ })
  t.match(await operator.tryDeploy('notes.mjs', notes(fixed, 'text + 1'), '--replay'), {
    code: 1,
    stderr: /other results than the clients were told/,
  })
  await operator.deploy('notes.mjs', notes(fixed), '--replay')
  t.equal((await post(first, 'notes/', { text: 'again' })).status, 200)
  t.strictSame(allEqual(await operator.everywhere('notes/count')), [stored + 1])
  t.strictSame(await problems(), [])

  await operator.run('machine', 'remove', 'notes', '--yes')
  await until('its processes end', () => cluster.nodes.every(node => !machinePid(node, 'notes')))
  t.equal((await send(first, 'notes/count')).status, 404)
  await operator.deploy('notes.mjs', notes('notes'))
  t.strictSame(allEqual(await operator.everywhere('notes/count')), [0], 'the name begins anew')
  await operator.run('machine', 'remove', 'notes', '--yes')
})

longTest('an edge, a new member and a backup have the state machines', async t => {
  const before = allEqual(await operator.everywhere('seats/all'))
  const edge = await cluster.addEdge('node3')
  t.equal((await post(edge, 'seats/reserve', { seat: 'edge', who: 'alfred' })).status, 200)
  const expected = { ...before[0], edge: 'alfred' }
  t.strictSame(allEqual(await operator.everywhere('seats/all')), [expected])
  t.equal((await send(edge, 'seats/all')).headers.get('x-raft-node'), edge.id)

  const unwilling = await cluster.add('node4', { settings: { ...CALM, allow_machines: false } })
  t.match(await send(unwilling, 'seats/all'), { status: 503, text: /allow_machines/ })
  t.equal(machinePid(unwilling, 'seats'), undefined)
  t.match(await operator.tryDeploy('seats.ts', seats('who + who')), {
    code: 1,
    stderr: /run on node4: sudo raft-nginx host refresh --allow-machines/,
  })
  await until('it votes', async () => (await cluster.roles(first))[unwilling.id] === 'voter')
  await operator.run('leader', 'set', unwilling.id)
  await until('it hands the leadership on', async () => (await cluster.leader()) !== unwilling)
  await cluster.remove(unwilling)
  await cluster.add('node5', { settings: CALM })
  t.strictSame(allEqual(await operator.everywhere('seats/all')), [expected])

  const file = join(temporaryDirectory(t), 'backup.sqlite')
  await operator.run('backup', file)
  await down(cluster.place.directory)
  const directory = temporaryDirectory(t)
  t.teardown(() => down(directory))
  const shape = { ...cluster.place.shape, nodes: 1, edges: [], joined: [], left: [] }
  const [restored] = (await restoreCluster(placeOf(directory, shape), file)).nodes as [NodePlace]
  t.strictSame(JSON.parse((await send(restored, 'seats/all?consistent')).text), expected)
  t.equal((await post(restored, 'seats/reserve', { seat: 'new', who: 'dick' })).text, '"dick"\n')
})
