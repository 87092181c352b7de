// runs: network

/**
 * Three voters of the last release are upgraded one by one, while clients send commands to three modules that the release has
 * deployed. Each version leads while the other follows, and one node goes back, so each reads what the other has stored.
 */

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import t, { type Test } from 'tap'
import { useBuild } from '../../../scripts/lib/builds.ts'
import { type NodePlace, ROOT } from '../../../scripts/lib/layout.ts'
import { kill, reloadGateway, start, stop } from '../../../scripts/lib/operations.ts'
import { buildOfCommit, LAST_RELEASE, RELEASES } from '../../../scripts/lib/other-builds.ts'
import { until } from '../../../scripts/lib/until.ts'
import { CALM, startCluster, temporaryDirectory } from '../cluster/harness.ts'
import { moduleOf, Operator, post } from '../store/features/modules/deployed.ts'
import { runRelease } from './across/exports.ts'
import { hasRaisedLevel } from './install.ts'

t.setTimeout(15 * 60_000)

const WAIT_MS = 60_000
/** Between the commands of one client. */
const PAUSE_MS = 100
/** A client repeats its request after these. */
const UNAVAILABLE = [502, 503, 504]

/** Each command appends a row and returns it. A lost, doubled or differently replayed command changes the rows. */
const APPEND =
  'rows[rows.push({ id, at: rows.length, time: Date.now(), code: crypto.randomUUID() }) - 1]'
const SHORT_FORM = `import { defineMachine } from 'raft-nginx/machine'
export default defineMachine({
  name: 'short',
  state: () => ({ rows: [] }),
  commands: { add: ({ rows }, { id }) => ${APPEND} },
  queries: { all: ({ rows }) => rows },
})`
/** 1.5.0 has deployed this, and ignored the replacement. Today only its deployment is refused. */
const REPLACED = `${SHORT_FORM.replace("'short'", "'replaced'").replace('export default', 'const rows =')}
export default { ...rows, apply() { throw new Error('this never runs') } }`
const WITH_ROUTES = moduleOf(
  'routed',
  `let rows = []\nconst add = ({ id }) => ${APPEND}`,
  `apply: bytes => encode(add(decode(bytes))),
  query: () => encode(rows),
  snapshot: () => encode(rows),
  restore: bytes => void (rows = decode(bytes))`,
)
const MODULES = [
  { name: 'short', source: SHORT_FORM, path: 'short/add', acknowledged: [] },
  { name: 'routed', source: WITH_ROUTES, path: 'routed/', acknowledged: [] },
  { name: 'replaced', source: REPLACED, path: 'replaced/add', acknowledged: [] },
]

const released = buildOfCommit(RELEASES[LAST_RELEASE])
const cluster = await startCluster(t, { peers: 'tls' }, node => {
  useBuild(node, released)
  return { ...CALM, allow_machines: true }
})
const operator = new Operator(t, cluster)
const [first, second, third] = cluster.nodes as [NodePlace, NodePlace, NodePlace]

async function add(node: NodePlace, path: string, id: string): Promise<object> {
  const attempt = async () => {
    // A reload of nginx closes idle connections.
    const got = await post(node, path, { id }, { 'Idempotency-Key': id }).catch(() => null)
    return got === null || UNAVAILABLE.includes(got.status) ? null : got
  }
  const { status, text } = await until(`${path} takes ${id}`, attempt, WAIT_MS)
  if (status !== 200) throw new Error(`${path}, ${id}: ${status} ${text}`)
  return JSON.parse(text)
}

/** Starts a client at each gateway. */
function startClients(t: Test) {
  const rounds = cluster.nodes.map(() => 0)
  let isRunning = true
  const write = async (node: NodePlace, at: number) => {
    for (; isRunning; rounds[at]++) {
      for (const { path, acknowledged } of MODULES)
        acknowledged.push(await add(node, path, `${node.id}-${rounds[at]}`))
      await sleep(PAUSE_MS)
    }
  }
  const ended = Promise.all(cluster.nodes.map(write)).catch(error => t.error(error))
  const end = () => {
    isRunning = false
    return ended
  }
  const progress = () => {
    const before = [...rounds]
    const hasGrown = () => rounds.every((count, at) => count > before[at] + 3)
    return until('each gateway takes commands', hasGrown, WAIT_MS)
  }
  t.teardown(end)
  return { end, progress }
}

async function checkRows(t: Test): Promise<void> {
  for (const { name, path, acknowledged } of MODULES) {
    const rows = acknowledged.toSorted((a, b) => a.at - b.at)
    t.strictSame(await add(first, path, rows[0].id), rows[0], 'an old key gives its old result')
    for (const text of await operator.everywhere(`${name}/all`))
      t.strictSame(JSON.parse(text), rows, `${name} has the ${rows.length} acknowledged rows`)
  }
}

t.test(`modules of ${LAST_RELEASE} keep every command during a rolling upgrade`, async t => {
  const directory = temporaryDirectory(t)
  for (const { name, source } of MODULES) {
    const file = join(directory, `${name}.mjs`)
    writeFileSync(file, source)
    await runRelease(released, first, 'machine', 'deploy', file)
  }
  const clients = startClients(t)
  const switchTo = async (node: NodePlace, build: string) => {
    useBuild(node, build)
    await reloadGateway(cluster.place, node)
    await stop(node)
    await start(cluster.place, node)
    await clients.progress()
    if ((await cluster.leader()).id !== node.id) await operator.run('leader', 'set', node.id)
    await clients.progress()
  }
  await clients.progress()
  await switchTo(first, ROOT)
  await switchTo(first, released)
  for (const node of [second, first, third]) await switchTo(node, ROOT)
  await until('the feature level rises', () => cluster.nodes.some(hasRaisedLevel), WAIT_MS)
  await clients.progress()
  await clients.end()
  await checkRows(t)
  for (const { name } of MODULES) t.strictSame((await operator.shown(name)).problems, [], name)
})

t.test('the commands outlast kill -9 of all agents', async t => {
  await Promise.all(cluster.nodes.map(node => kill(node)))
  await Promise.all(cluster.nodes.map(node => start(cluster.place, node)))
  await checkRows(t)
})

t.test('a new version takes over the state', async t => {
  t.match(await operator.tryDeploy('replaced.mjs', REPLACED), { code: 1, stderr: /replaces apply/ })
  for (const { name, source, path, acknowledged } of MODULES) {
    const corrected = source.replace(/{ \.\.\.rows, apply.*/, 'rows')
    await operator.deploy(`${name}.mjs`, corrected.replace('crypto.randomUUID()', "'new'"))
    acknowledged.push(await add(second, path, 'last'))
    t.equal(acknowledged.at(-1).code, 'new')
  }
  await checkRows(t)
})
