/** A state machine whose commands cannot be repeated, on real agents: what was acknowledged stays, or an operator decides. */
import t from 'tap'
import { agentUrl } from '../../../scripts/lib/layout.ts'
import { kill, start, stop } from '../../../scripts/lib/operations.ts'
import { until } from '../../../scripts/lib/until.ts'
import { PIPE_FD } from '../../src/lib/children/pipe-port.ts'
import { longTest } from '../tier.ts'
import { CALM, signalProcess, startCluster } from '../whole-cluster/harness.ts'
import { machinePid, Operator, OWN_NUMBER, post, send } from './deployed.ts'

t.setTimeout(10 * 60_000)

const shop = (note: string) => `import { defineMachine } from 'raft-nginx/machine'
export default defineMachine({
  name: 'shop',
  state: () => ({ orders: [], users: {}, sets: [] }),
  commands: {
    order: ({ orders }) => orders[orders.push(${OWN_NUMBER}) - 1],
    note(state) { state.note = ${note} },
    hold(state) { setTimeout(() => { state.isExpired = true }) },
    rename({ users }, { id }) { (users[id] ??= {}).name = 'bob' },
    put({ users }, { id }) { users[id] = {} },
    grow({ sets }) { for (let n = 0; n < 50_000; n++) sets.push(new Map()) },
  },
  queries: {
    orders: ({ orders }) => orders,
    deafen() { process._getActiveHandles().find(handle => handle._handle?.fd === ${PIPE_FD}).removeAllListeners('data') },
  },
})`

const cluster = await startCluster(t, { nodes: 1, peers: 'tls' }, CALM)
const operator = new Operator(t, cluster)
const [node] = cluster.nodes
const told = []
const order = async () => told.push(JSON.parse((await post(node, 'shop/order')).text))
const orders = async () => JSON.parse((await operator.everywhere('shop/orders'))[0])
const status = async () => (await fetch(`${agentUrl(node)}/status`)).json()
const problem = kind =>
  until(
    `status has the problem ${kind}`,
    async () =>
      (await status()).machines.problems.find(({ name }) => name === `${kind}/shop`) ?? null,
    60_000,
  )

t.test('a timer gets a warning, and the id __proto__ fails one request', async t => {
  // A symbol makes snapshots fail.
  t.match(await operator.tryDeploy('shop.mjs', shop('Symbol()')), {
    code: 0,
    stderr: /starts a timer/,
  })
  t.equal((await post(node, 'shop/rename', { id: '__proto__' })).status, 500)
  t.equal((await post(node, 'shop/put', { id: '__proto__' })).status, 500)
  t.equal((await post(node, 'shop/hold')).status, 200)
  await problem('timer')
})

t.test('F8: an order outlives an orderly stop right after it', async t => {
  await order()
  await stop(node)
  await start(cluster.place, node)
  t.strictSame(await orders(), told)
})

t.test('F8: an order outlives a crash once the state machine was idle', async t => {
  const { text, headers } = await post(node, 'shop/order')
  told.push(JSON.parse(text))
  // At most a mark comes first. A snapshot is a claim, a mark, a part and its record, and another claim follows.
  const index = Number(headers.get('x-raft-index')) + 5
  await until('the spare is stored', async () => (await status()).appliedIndex >= index)
  await kill(node)
  await start(cluster.place, node)
  t.strictSame(await orders(), told)
})

t.test('F7: without a spare, only local reads go on until an operator decides', async t => {
  await post(node, 'shop/note')
  await order()
  signalProcess(machinePid(node, 'shop'), 'SIGKILL')
  t.match(await problem('halted'), {
    risk: /differs in command 5 \(order\)/,
    remedy: /machine deploy shop.mjs --replay --force/,
  })
  const edge = await cluster.addEdge('node3')
  for (const host of [node, edge]) {
    await until(
      'a local read works',
      async () => (await send(host, 'shop/orders')).status === 200,
      60_000,
    )
    for (const response of [
      await post(host, 'shop/order'),
      await send(host, 'shop/orders?consistent'),
    ])
      t.match(response, { status: 503, text: /only local reads/ })
  }
  t.match(await operator.tryDeploy('shop.mjs', shop('1'), '--replay'), {
    code: 1,
    stderr: /--force/,
  })
  await operator.deploy('shop.mjs', shop('1'), '--replay', '--force')
  t.strictSame((await orders()).slice(0, -1), told.slice(0, -1))
  t.equal((await post(edge, 'shop/note')).status, 200)
  await stop(edge)
})

longTest('a process that no longer listens is replaced', async t => {
  const pid = machinePid(node, 'shop')
  t.equal((await send(node, 'shop/deafen')).status, 200)
  await until('it has ended', () => machinePid(node, 'shop') !== pid, 60_000)
  t.equal((await post(node, 'shop/note')).status, 200)
})

longTest('commands are refused before the heap is full', async t => {
  const pid = machinePid(node, 'shop')
  await until('507', async () => (await post(node, 'shop/grow')).status === 507, 300_000)
  await problem('heap-full')
  t.strictSame([(await send(node, 'shop/orders')).status, machinePid(node, 'shop')], [200, pid])
})
