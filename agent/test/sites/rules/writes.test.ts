// tier: rest

/** What the leader stores, and what members then read: imports, the room in nginx's memory, and the order of writes. */
import { setImmediate as nextTurn } from 'node:timers/promises'
import t, { type Test } from 'tap'
import { SystemClock } from '../../../src/lib/os/clock.ts'
import { RULE_KINDS } from '../../../src/main/rule-kinds.ts'
import { asNodeId } from '../../../src/raft/types.ts'
import { ZoneSizes } from '../../../src/sites/changes/plan/zone-sizes.ts'
import { RuleBook } from '../../../src/sites/changes/rule-book.ts'
import { BackgroundWriteQueue } from '../../../src/sites/changes/store/slow-lane.ts'
import { PARTS } from '../../../src/sites/changes/store/stored-import.ts'
import type { RuleChange } from '../../../src/sites/model/rules/api-types.ts'
import { DENY } from '../../../src/sites/rules/kinds/address-lists.ts'
import { operation } from '../../../src/store/api/kv/transaction.ts'
import { SimulatedNode } from '../../server/http/simulated-node.ts'

const MIB = 2 ** 20
const clock = new SystemClock()
const logger = { info() {}, warn() {}, error() {} }

/** Calls `afterWrite` after each log entry. */
class WatchedNode extends SimulatedNode {
  afterWrite: () => unknown = () => {}

  override async propose(command: Uint8Array) {
    const outcome = await super.propose(command)
    await this.afterWrite()
    return outcome
  }
}

function bookOn(node: SimulatedNode, zone = { capacity: 128 * MIB, free: 0 }): RuleBook {
  const zones = { ask: async () => {}, smallest: () => ({ ...zone, gateway: 'node2' }) }
  const feed = node.machine.changes
  return new RuleBook({ kinds: RULE_KINDS, node, feed, zones, clock, logger })
}

function bans(first: number, count: number, rule: RuleChange['rule'] = {}): RuleChange[] {
  const idOf = (at: number) => `${first}.${at >> 8}.${at & 255}.1`
  return Array.from({ length: count }, (_, at) => ({ kind: 'deny', id: idOf(at), rule }))
}

let imports = 0
async function importAll(book: RuleBook, node: SimulatedNode, changes: RuleChange[]) {
  const part = { id: `import-${++imports}`, part: 0, changes, isLast: true }
  for (;;) {
    const progress = await book.import(part, node)
    if (progress.kind !== 'storing') return progress
  }
}

/** Such as `11×300 12×1`: how many bans begin with each byte. */
async function listOf(book: RuleBook): Promise<string> {
  const firsts = [...(await book.current()).stored(DENY).keys()].map(id => id.split('.')[0])
  const counted = (first: unknown) => `${first}×${firsts.filter(each => each === first).length}`
  return [...new Set(firsts)].sort().map(counted).join(' ')
}

async function started(t: Test, zone?: { capacity: number; free: number }) {
  const node = new WatchedNode()
  const book = bookOn(node, zone)
  t.teardown(book.start())
  await book.write(bans(11, 250))
  return { node, book }
}

const REPLACEMENT = [...bans(12, 1400), ...bans(11, 250, null)]

t.test('after each log entry of an import, members have the old rules or the new', async t => {
  const { node, book } = await started(t)
  const follower = bookOn(node)
  const seen = new Set<string>()
  node.afterWrite = async () => seen.add(await listOf(follower)).add(await listOf(bookOn(node)))
  const counts = { written: 1400, removed: 250, unchanged: 0 }
  t.strictSame(await importAll(book, node, REPLACEMENT), { kind: 'changed', counts, change: 2 })
  t.equal((await PARTS.ids(node)).length, 7)
  await importAll(book, node, [])
  t.strictSame(await PARTS.ids(node), [], 'the next import has unpacked it')
  t.strictSame([...seen], ['11×250', '12×1400'])
  const indexes = [book, follower, bookOn(node)].map(
    async each => (await each.current()).stored(DENY).get('12.0.0.1')?.index,
  )
  t.equal(new Set(await Promise.all(indexes)).size, 1, 'all members give a rule the same index')
})

t.test('an import whose leader fails is made wholly or not at all', async t => {
  const lists: string[] = []
  // Its history takes four log entries, its record one, and its parts two.
  const long = [...bans(12, 2500, { reason: 'x'.repeat(200) }), ...bans(11, 250, null)]
  for (const entries of [1, 5, 6, 7, 8]) {
    const { node, book } = await started(t)
    const last = node.applied + entries
    node.afterWrite = () => Object.assign(node, { cutOff: node.applied >= last })
    await importAll(book, node, long)
    Object.assign(node, { cutOff: false, afterWrite() {} })
    const next = bookOn(node)
    t.teardown(next.start())
    const asked = await next.import({ id: `import-${imports}`, part: 1, changes: [] }, node)
    await importAll(next, node, [])
    lists.push(
      `${asked.kind} ${await listOf(bookOn(node))}, ${(await PARTS.ids(node)).length} parts`,
    )
  }
  t.strictSame(lists, [...Array(4).fill('unknown 11×250, 0 parts'), 'changed 12×2500, 0 parts'])
})

t.test('the parts of an import share log entries, unless they are large', async t => {
  const to = `/${'x'.repeat(1900)}`
  const redirects = bans(12, 1000).map(({ id }) => ({
    kind: 'redirect',
    id: `/${id}`,
    rule: { to },
  }))
  for (const [changes, parts, stored, unpacked] of [
    [bans(12, 3000), 12, 1, 3],
    [redirects, 4, 2, 2],
  ] as const) {
    const { node, book } = await started(t)
    const counts = new Set<number>()
    node.afterWrite = async () => counts.add((await PARTS.ids(node)).length)
    await importAll(book, node, changes)
    t.strictSame([Math.max(...counts), counts.size - 1], [parts, stored], 'to store them')
    const { applied } = node
    await importAll(book, node, [])
    t.equal(node.applied - applied, unpacked + 1, 'to unpack them, and to note that')
  }
})

t.test('an import without its last part stores nothing', async t => {
  const { node, book } = await started(t)
  const { applied } = node
  const part = (number: number) =>
    book.import({ id: 'halfway-1', part: number, changes: bans(12, 9) }, node)
  const kinds = [await part(0), await part(0), await part(1), await part(3)].map(({ kind }) => kind)
  t.strictSame([kinds, node.applied], [['receiving', 'receiving', 'receiving', 'unknown'], applied])
})

t.test('a ban passes a running import, and a later write wins over its parts', async t => {
  const { node, book } = await started(t)
  let meanwhile = ''
  const third = node.applied + 2
  node.afterWrite = async () => {
    if (node.applied !== third) return
    await book.write(bans(13, 1))
    meanwhile = await listOf(book)
  }
  await importAll(book, node, REPLACEMENT)
  t.equal(meanwhile, '11×250 13×1')
  await bookOn(node).write([...bans(12, 1, null), ...bans(11, 1)])
  t.equal(await listOf(bookOn(node)), '11×1 12×1399 13×1')
  await importAll(book, node, [])
  t.equal(await listOf(bookOn(node)), '11×1 12×1399 13×1', 'when it is unpacked, too')
})

t.test('a member that reads while writes arrive stops between two of them', async t => {
  const { node, book } = await started(t)
  const reading = listOf(bookOn(node))
  await nextTurn()
  await book.write([...bans(10, 5), ...bans(11, 250, null)])
  t.match(await reading, /^(?:11×250|10×5)$/)
})

t.test('what does not fit is refused, and urgent rules still fit', async t => {
  const { node, book } = await started(t, { capacity: 0.1 * MIB, free: 0 })
  const why = async (changes: RuleChange[]) => {
    await importAll(book, node, [])
    const { applied } = node
    const result = await importAll(book, node, changes)
    return result.kind === 'no-room' && node.applied === applied ? result.why : result.kind
  }
  t.match(await why(bans(12, 300)), /would take 0.07 MiB.* 70 % of the zone of node2/)
  t.equal(await why(bans(12, 280)), 'changed')
  t.match(await why([...bans(13, 280), ...bans(12, 280, null)]), /old and the new .* 85 %/)
  t.equal(await why(bans(12, 280, { reason: 'no row changes' })), 'changed')
  const to = `/${'x'.repeat(1500)}`
  t.match(await why([{ kind: 'redirect', id: '/a', rule: { to } }]), /70 %/)
  const urgent = [
    ...bans(14, 40),
    { kind: 'allow', id: '15.0.0.1', rule: {} },
    { kind: 'maintenance', id: '*', rule: {} },
    { kind: 'purge', id: '/a', rule: {} },
    { kind: 'pool', id: 'a', rule: { servers: [{ address: '127.0.0.1:1' }] } },
  ]
  t.equal(await why(urgent), 'changed')
  t.equal(await why(bans(12, 280, null)), 'changed', 'removals always fit')
})

t.test('a row that nginx could not compile is refused', async t => {
  const { node, book } = await started(t)
  const rule = { headers: { 'X-Long': 'x'.repeat(2000) } }
  const changes = Array.from({ length: 260 }, (_, at) => ({
    kind: 'header',
    id: `~/a${at}$`,
    rule,
  }))
  t.match(await importAll(book, node, changes), { kind: 'no-room', why: /limit is 512000/ })
})

t.test('the smallest zone of the members counts', async t => {
  const ids = ['a', 'b', 'c'].map(asNodeId)
  const members: ZoneSizes[] = ids.map(
    id =>
      new ZoneSizes({
        id,
        peers: () => ids.filter(other => other !== id),
        notify: (to, notice) => isLinked && members[ids.indexOf(to)]?.onNotice(id, notice),
        clock,
      }),
  )
  const [a, b] = members as [ZoneSizes, ZoneSizes]
  let isLinked = false
  t.strictSame(a.smallest(), { gateway: '', capacity: 128 * MIB })
  a.setOwn({ capacity: 256 * MIB, free: MIB })
  b.setOwn({ capacity: 8 * MIB, free: MIB })
  isLinked = true
  await a.ask()
  t.strictSame(a.smallest(), { gateway: 'b', capacity: 8 * MIB, free: MIB }, 'after a lost notice')
  b.setOwn({ capacity: 512 * MIB, free: MIB })
  t.hasStrict(a.smallest(), { gateway: 'a' })
})

t.test('a ban waits for one batch of health verdicts at most', async t => {
  const { node, book } = await started(t)
  const guard = operation('check-not-exists', Buffer.from('nothing'))
  const rule = { checker: 'node0', servers: {}, names: {} }
  const { applied } = node
  const verdicts = Array.from({ length: 50 }, (_, at) =>
    book.writeBehind({ kind: 'health', id: `p${at}`, rule }, guard),
  )
  await book.write(bans(12, 1))
  t.equal(book.room().rules, 250 + 1 + 1)
  t.strictSame([...new Set((await Promise.all(verdicts)).map(({ kind }) => kind))], ['changed'])
  t.equal(node.applied - applied, 2 + 1, 'they share log entries')
})

t.test('a long queue of health verdicts goes in larger batches, unless they are large', async t => {
  const guard = operation('check-not-exists', Buffer.from('nothing'))
  const batchSizesOf = async (count: number, checker: string): Promise<number[]> => {
    const sizes: number[] = []
    const lane = new BackgroundWriteQueue(
      async changes => {
        sizes.push(changes.length)
        return { kind: 'conflict' }
      },
      {
        after(_ms, callback) {
          const timer = setImmediate(callback)
          return () => clearImmediate(timer)
        },
      },
    )
    const add = (at: number) => lane.add({ kind: 'health', id: `p${at}`, rule: { checker } }, guard)
    await Promise.all(Array.from({ length: count }, (_, at) => add(at)))
    return sizes
  }
  const small = await batchSizesOf(5_000, 'node0')
  t.equal(Math.max(...small), 50)
  t.ok(small.length < 125, `${small.length} writes`)
  t.equal(Math.max(...(await batchSizesOf(300, 'x'.repeat(30_000)))), 10)
})

t.test("an agent's port is no backend, but may be checked, or be what a name leads to", async t => {
  const book = bookOn(new SimulatedNode())
  const pool = (address: string, more = {}) => ({ servers: [{ address }], ...more })
  const names = { 'gw.example:8185': ['127.0.0.1:8185'] }
  for (const [kind, rule, isRefused] of [
    ['pool', pool('127.0.0.1:8185'), true],
    ['pool', pool('127.0.0.2:8286'), true],
    ['pool', pool('[::1]:8385'), true],
    ['pool', pool('192.0.2.1:8185'), false],
    ['pool', pool('127.0.0.1:80', { check: { path: '/readyz', port: 8185 } }), false],
    ['health', { checker: 'node0', servers: {}, names }, false],
  ] as const) {
    const said = await book.write([{ kind, id: 'app', rule }]).then(JSON.stringify, String)
    t.match(said, isRefused ? /is the port of an agent/ : /"written":1/, JSON.stringify(rule))
  }
})
