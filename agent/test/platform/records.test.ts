import t from 'tap'
import { z } from 'zod'
import {
  cachedUntilChange,
  catchUp,
  commit,
  followChanges,
  query,
  Records,
  WriteFailed,
} from '../../src/platform/records.ts'
import { operation } from '../../src/store/api/kv/transaction.ts'
import { DistantNode } from '../server/http/distant-node.ts'
import { SimulatedNode } from '../server/http/simulated-node.ts'
import { ManualClock } from '../store/node/manual-clock.ts'

const site = z.strictObject({ port: z.number() })
const SITES = new Records<z.infer<typeof site>>('sites/')
const BYTES = new Records<Buffer>('sites/')
const NEIGHBOUR = new Records<string>('sites0')
const CLIENT_WRITE = operation('set', Buffer.from('sites/a'))
const nextTurn = () => new Promise(setImmediate)

t.test('a record is JSON in a hidden key', async t => {
  const node = new SimulatedNode()
  await commit(node, [SITES.set('café', { port: 80 }), NEIGHBOUR.set('', 'x'), CLIENT_WRITE])
  const { row } = await query(node, { kind: 'get', key: Buffer.from('\0sites/café') })
  t.equal(Buffer.from(row?.value ?? []).toString(), '{"port":80}')
  t.same((await SITES.get(node, 'café'))?.json(), { port: 80 })
  t.equal((await NEIGHBOUR.get(node))?.json(), 'x')
  t.same(await SITES.ids(node), ['café'])
  t.match(SITES.allNow(node.machine), { length: 1, 0: { id: 'café', index: node.applied } })
  const many = await SITES.getMany(node, ['a', 'café'])
  t.same([many.get('a'), many.get('café')?.json()], [null, { port: 80 }])
  await commit(node, [SITES.delete('café')])
  t.equal(await SITES.get(node, 'café'), null)
})

t.test('a condition that does not hold stops the whole transaction', async t => {
  const node = new SimulatedNode()
  t.ok(await commit(node, [SITES.set('a', { port: 1 }, { ifIndex: 0 })]))
  const ifIndex = (await SITES.get(node, 'a'))?.index ?? 0
  t.ok(await commit(node, [SITES.set('a', { port: 2 }, { ifIndex })]))
  for (const condition of [{ ifIndex: 0 }, { ifIndex }]) {
    t.notOk(
      await commit(node, [SITES.set('b', { port: 3 }), SITES.set('a', { port: 3 }, condition)]),
    )
  }
  t.same(
    (await SITES.all(node)).map(record => record.json()),
    [{ port: 2 }],
  )
})

t.test('a write that the log does not take is an error with its outcome', async t => {
  const node = new SimulatedNode()
  node.leader = 'node1'
  const error = await commit(node, [SITES.delete('a')]).catch(error => error)
  t.type(error, WriteFailed)
  t.same(error.outcome, { kind: 'not-leader', leader: 'node1' })
  node.leader = null
  await t.rejects(catchUp(node), /no-leader/)
})

t.test('a record that cannot be read stops no others', async t => {
  const node = new SimulatedNode()
  const texts = ['{', '{"port":1}', '{"port":1,"newField":2}']
  await commit(
    node,
    texts.map((text, at) => BYTES.set(`${at}`, Buffer.from(text))),
  )
  const all = await SITES.all(node)
  t.same(
    all.map(record => record.checked(site)),
    [null, { port: 1 }, null],
  )
  t.throws(() => all[0]?.json(), SyntaxError)
})

t.test('pages hold more than can be read at once, and end with the prefix', async t => {
  const node = new SimulatedNode()
  const ids = [...'abcdefghijklmnopq']
  for (const id of ids) await commit(node, [BYTES.set(id, Buffer.alloc(1024 * 1024))])
  await commit(node, [NEIGHBOUR.set('', 'x'), CLIENT_WRITE])
  await t.rejects(BYTES.all(node), /sites\/ exceed 16 MiB/)
  const found: string[] = []
  for await (const page of BYTES.pages(node)) found.push(...page.map(({ id }) => id))
  t.same(found, ids)
})

t.test('a cached read is repeated only after a change of records', async t => {
  const node = new SimulatedNode()
  const read = cachedUntilChange(node.machine.changes, () => SITES.allNow(node.machine))
  const first = read()
  await commit(node, [CLIENT_WRITE])
  t.equal(read(), first)
  await commit(node, [SITES.set('a', { port: 1 })])
  t.equal(read().length, 1)
})

t.test('a burst of changes during a read causes one more read, which has them all', async t => {
  const node = new SimulatedNode()
  const distant = new DistantNode(node)
  const read = cachedUntilChange(node.machine.changes, () => SITES.ids(distant))
  const reads = [read()]
  for (const id of 'abc') {
    await commit(node, [SITES.set(id, { port: 1 })])
    reads.push(read())
  }
  t.same((await Promise.all(reads)).at(-1), [...'abc'])
  t.same(await read(), [...'abc'])
  t.equal(distant.queries, 2)
})

t.test('a follower hears of each change, and tries again after a failure', async t => {
  const node = new SimulatedNode()
  const clock = new ManualClock()
  let calls = 0
  let isBroken = false
  const stop = followChanges({ feed: node.machine.changes, clock }, async () => {
    calls++
    if (isBroken) throw new Error('cannot read')
  })
  await commit(node, [CLIENT_WRITE])
  clock.advance(1_000)
  t.equal(calls, 1)
  isBroken = true
  await commit(node, [SITES.delete('a'), SITES.set('b', { port: 1 })])
  t.equal(calls, 2)
  await nextTurn()
  isBroken = false
  clock.advance(1_000)
  t.equal(calls, 3)
  stop()
  await commit(node, [SITES.delete('b')])
  t.equal(calls, 3)
})
