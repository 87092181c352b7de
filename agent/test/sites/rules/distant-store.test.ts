// tier: rest

/** Rules with the store in another process: each call takes a turn, and other writes come in between. */
import { setImmediate as nextTurn } from 'node:timers/promises'
import t from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { SystemClock } from '../../../src/lib/os/clock.ts'
import { RULE_KINDS } from '../../../src/main/rule-kinds.ts'
import { Forbidden, RuleRights } from '../../../src/sites/changes/plan/rights.ts'
import { RuleBook } from '../../../src/sites/changes/rule-book.ts'
import { type Author, CLUSTER_AUTHOR } from '../../../src/sites/changes/rule-writer.ts'
import type { RuleChange } from '../../../src/sites/model/rules/api-types.ts'
import { DENY } from '../../../src/sites/rules/kinds/address-lists.ts'
import { Driver, type DriverOptions } from '../../../src/sites/stages/driver.ts'
import { createStager } from '../../../src/sites/stages/stager.ts'
import { readRollouts } from '../../../src/sites/stages/store.ts'
import { Scopes } from '../../../src/types/scopes.ts'
import { DistantNode } from '../../server/http/distant-node.ts'

const clock = new SystemClock()
const STAGED = '{"staged":true}'

/** The book of a fleet that has just started. */
function bookOn(node: DistantNode): RuleBook {
  const book = new RuleBook({
    kinds: RULE_KINDS,
    node,
    feed: node.machine.changes,
    zones: { ask: async () => {}, smallest: () => ({ capacity: 2 ** 27, gateway: '' }) },
    clock,
    logger: { info() {}, warn() {}, error() {} },
  })
  const gatewaysIn = () => ['node0']
  book.staged.stager = createStager({ node, book, clock, gatewaysIn } as never, {} as never)
  return book
}

function bans(first: number, count: number, more: Partial<RuleChange> = {}): RuleChange[] {
  const idOf = (at: number) => `${first}.${at >> 8}.${at & 255}.1`
  return Array.from({ length: count }, (_, at) => ({
    kind: 'deny',
    id: idOf(at),
    rule: {},
    ...more,
  }))
}

async function bansIn(book: RuleBook): Promise<number> {
  return (await book.current()).stored(DENY).size + book.staged.writes.size
}

const WRITES = [
  { name: 'a ban', count: 1 },
  { name: 'an import', count: 300 },
  { name: 'a staged ban', count: 1, staging: STAGED },
  { name: 'a staged import', count: 300, staging: STAGED },
]
const LOSSES = { term: 'failed', token: 'forbidden', scope: 'forbidden' } as const

for (const { name, count, staging } of WRITES) {
  for (const [loss, outcome] of Object.entries(LOSSES)) {
    t.test(`${name} proposes nothing once its ${loss} is gone, at whichever query`, async t => {
      for (let lostAt = 1; ; lostAt++) {
        const node = new DistantNode()
        let proposalsAtLoss: number | null = null
        const rights = (): RuleRights => {
          const isLost = proposalsAtLoss !== null
          if (isLost && loss === 'token') throw new Forbidden('revoked')
          return new RuleRights(new Scopes([isLost && loss === 'scope' ? 'pool:*' : 'deny:*']), [])
        }
        const author: Author = { ...CLUSTER_AUTHOR, staging, rights }
        node.afterQuery = () => {
          if (node.queries !== lostAt) return
          proposalsAtLoss = node.proposals
          if (loss === 'term') node.term++
        }
        const { kind } = await bookOn(node).writeAll(bans(11, count), node, author)
        if (proposalsAtLoss === null) return t.ok(lostAt > 4, `${lostAt - 1} queries`)
        // An import looks for its predecessor before it takes the term for its plan.
        if (loss === 'term' && count > 1 && lostAt === 1) continue

        t.equal(node.proposals, proposalsAtLoss, `query ${lostAt}`)
        t.equal(kind, (await bansIn(bookOn(node))) === 0 ? outcome : 'changed')
      }
    })
  }
}

for (const count of [1, 300]) {
  t.test(`a new fleet plans ${count} rules after the last write of the dead one`, async t => {
    const node = new DistantNode()
    let resolve = (): void => {}
    node.gate = new Promise(open => {
      resolve = open
    })
    const dying = bookOn(node).write(bans(11, 1, { rule: { reason: 'first' } }))
    await until('its entry is in the log', () => node.proposals === 1)

    // The entry is committed right after the new fleet has read the rules, or a moment later.
    const queriesBefore = node.queries
    node.afterQuery = () => node.queries >= queriesBefore + 3 && resolve()
    setTimeout(resolve, 50)
    const book = bookOn(node)
    const written = await book.writeAll(bans(11, count, { index: 0 }), node, CLUSTER_AUTHOR)
    await dying
    t.equal(written.kind, 'conflict', 'the rule is no longer missing')
    t.equal((await book.current()).stored(DENY).get('11.0.0.1')?.rule.reason, 'first')
  })
}

t.test('one ban takes few round trips, and unchanged rules take none', async t => {
  const node = new DistantNode()
  const leader = bookOn(node)
  await leader.write(bans(10, 1))
  const gateway = bookOn(node)
  await gateway.current()
  t.equal(await node.roundTripsOf(() => leader.write(bans(11, 1))), 6, 'on the leader')
  t.equal(await node.roundTripsOf(() => gateway.current()), 2, 'on a gateway')
  t.equal(await node.roundTripsOf(() => gateway.current()), 0)
  t.equal(await bansIn(gateway), 2)
})

t.test('a gateway gets its bans although another arrives with each query', async t => {
  const node = new DistantNode()
  const leader = bookOn(node)
  await leader.write(bans(1, 1))
  let written = 1
  const view = node.secondView()
  const flooded = bookOn(view)
  await flooded.current()
  view.afterQuery = () => written < 40 && leader.write(bans(++written, 1))
  await leader.write(bans(100, 1))
  t.ok((await bansIn(flooded)) > 1)
  t.ok(written < 10, `after ${written} bans`)
})

t.test('a gateway never has a part of a write, at whichever query it arrives', async t => {
  // A gateway needs two queries for the 200 rules of one move.
  const moveOf = (from: number, to: number) => [
    ...bans(from, 100, { rule: null }),
    ...bans(to, 100),
  ]
  const seconds = { removes: moveOf(12, 13), adds: [...bans(11, 100), ...bans(13, 100)] }
  const expected = { removes: ['12', '13'], adds: ['12', '11 12 13'] }
  for (const name of ['removes', 'adds'] as const) {
    for (let at = 1; at <= 6; at++) {
      const node = new DistantNode()
      const leader = bookOn(node)
      const view = node.secondView()
      const gateway = bookOn(view)
      await leader.write(bans(11, 100))
      await gateway.current()
      await leader.write(moveOf(11, 12))
      const arrival = view.queries + at
      view.afterQuery = () => view.queries === arrival && leader.write(seconds[name])
      const ids = [...(await gateway.current()).stored(DENY).keys()]
      const firsts = [...new Set(ids.map(id => id.slice(0, 2)))].sort()
      t.ok(expected[name].includes(firsts.join(' ')), `${name}, query ${at}: ${firsts}`)
      t.equal(ids.length, 100 * firsts.length)
    }
  }
})

t.test('the driver never judges a new rollout without its rules', async t => {
  const node = new DistantNode()
  const view = node.secondView()
  const book = bookOn(view)
  const stop = new AbortController()
  const seen: number[] = []
  let reads = 0
  const driver = new Driver({
    node,
    book,
    clock,
    replay: null,
    gatewaysIn: () => ['node0'],
    async read() {
      // The driver reads twice before it checks the rollouts. The change arrives in the check.
      if (++reads === 3)
        await bookOn(node).write(bans(11, 1), [], node, { ...CLUSTER_AUTHOR, staging: STAGED })
      const all = reads < 3 ? [{ unlogged: true }] : await readRollouts(view)
      return { all, trial: null }
    },
    observer: {
      async rank() {
        seen.push(book.staged.writes.size)
        stop.abort()
        await nextTurn()
        return { serving: [], unfit: [], gateways: 1 }
      },
    },
  } as unknown as DriverOptions)
  await driver.run(stop.signal)
  t.strictSame(seen, [1])
})
