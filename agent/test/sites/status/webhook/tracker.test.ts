// tier: rest

import t from 'tap'
import { nothingPosted } from '../../../../src/sites/status/webhook/stored.ts'
import { TRACKED_MAX, Tracker } from '../../../../src/sites/status/webhook/tracker.ts'
import { type Given, listed } from './fixtures.ts'

const DELAY_MS = 15_000
const LOOK_S = 5
const POOL: Given = { alert: 'RaftNginxPoolDown', pool: 'shop' }
const POOL_ID = 'RaftNginxPoolDown/shop'
const DISK: Given = { alert: 'RaftNginxDiskNearlyFull', node: 'n1' }
const DOWN: Given = { alert: 'RaftNginxAgentDown', node: 'n1' }

/** A leader with a clock in seconds. A message is such as `20 +begun -ended`. */
class Leader {
  readonly messages: string[] = []
  isReceiverUp = true
  second = 0
  tracker = new Tracker(nothingPosted('u'), DELAY_MS, 0)

  /** The problems begin now. */
  pass(seconds: number, ...problems: Given[]): this {
    const list = listed(problems, this.second * 1000)
    for (const end = this.second + seconds; this.second < end; this.second += LOOK_S) {
      const now = this.second * 1000
      this.tracker.observe(list, now)
      const news = this.isReceiverUp ? this.tracker.news(now) : null
      if (news === null) continue
      const ids = [...news.begun.map(({ id }) => `+${id}`), ...news.ended.map(({ id }) => `-${id}`)]
      this.messages.push(`${this.second} ${ids.join(' ')}`)
      this.tracker.markPosted(news, now)
    }
    return this
  }

  change(): this {
    const stored = JSON.parse(JSON.stringify(this.tracker.posted))
    this.tracker = new Tracker(stored, DELAY_MS, this.second * 1000)
    return this
  }
}

t.test('a problem is posted when it begins and when it ends', async t => {
  t.strictSame(new Leader().pass(600, POOL).pass(600).messages, [
    `15 +${POOL_ID}`,
    `625 -${POOL_ID}`,
  ])
  const backups: Given = { alert: 'RaftNginxBackups', subject: 'overdue' }
  t.strictSame(new Leader().pass(600, backups).messages, ['60 +RaftNginxBackups/overdue'])
})

t.test('a backup that is overdue because it fails is one problem', async t => {
  const failing: Given = { alert: 'RaftNginxBackups', subject: 'full' }
  const overdue: Given = { alert: 'RaftNginxBackups', subject: 'overdue' }
  t.strictSame(new Leader().pass(100, failing).pass(500, failing, overdue).pass(100).messages, [
    '60 +RaftNginxBackups/full',
    '625 -RaftNginxBackups/full',
  ])
})

t.test('a moment of trouble, or the restart of an agent, is no news', async t => {
  t.strictSame(new Leader().pass(10, POOL).pass(100).pass(50, DOWN).pass(100).messages, [])
})

t.test('a slow reload is no news, unless a site waits for it', async t => {
  const behind: Given = { alert: 'RaftNginxRulesNotInForce', node: 'n1' }
  const causedBy = 'RaftNginxRulesNotInForce/n1'
  const site: Given = { alert: 'RaftNginxSiteNotServed', node: 'n1', site: 'a.example', causedBy }
  t.strictSame(new Leader().pass(50, behind).pass(100).messages, [])
  t.strictSame(new Leader().pass(100, behind).messages, [`60 +${causedBy}`])
  t.strictSame(new Leader().pass(50, behind, site).messages, [`15 +${causedBy}`])
})

t.test('new leaders repeat nothing, also if they need a moment to find the problem', async t => {
  const leader = new Leader().pass(100, POOL)
  for (let round = 0; round < 10; round++) leader.change().pass(45).pass(20, POOL)
  leader.change().pass(100)
  t.strictSame(leader.messages, [`15 +${POOL_ID}`, `810 -${POOL_ID}`])
})

t.test('a problem that flaps for hours costs few messages', async t => {
  for (const [downS, upS, expected] of [
    [10, 10, 2],
    [60, 60, 4],
    [60, 600, 6],
  ] as const) {
    const leader = new Leader()
    while (leader.second < 4 * 3_600) leader.pass(downS, POOL).pass(upS)
    const { messages } = leader.pass(3_600)
    t.equal(messages.length, expected, `${downS} s down, ${upS} s up`)
    t.match(messages.at(-1), `-${POOL_ID}`)
  }
})

t.test('ever new minor problems cost at most 22 messages in an hour, and none is lost', async t => {
  const leader = new Leader()
  for (let at = 0; at < 51; at++) leader.pass(70, { alert: 'RaftNginxBackups', subject: `s${at}` })
  t.ok(leader.messages.length <= 22, `${leader.messages.length} messages`)
  const ends = leader
    .pass(900)
    .messages.join(' ')
    .match(/ -Raft/g)
  t.equal(ends?.length, 51)
})

t.test('an outage does not wait behind minor messages', async t => {
  const leader = new Leader()
  for (let at = 0; leader.messages.length < 10; at++)
    leader.pass(70, { alert: 'RaftNginxBackups', subject: `s${at}` })
  t.match(leader.pass(35, POOL).messages.at(-1), `+${POOL_ID}`)
})

t.test('after many messages, the end of an outage is not held back either', async t => {
  const leader = new Leader()
  for (let at = 0; leader.messages.length < 10; at++)
    leader.pass(70, { alert: 'RaftNginxBackups', subject: `s${at}` })
  t.match(leader.pass(60, POOL).pass(35).messages.at(-1), `-${POOL_ID}`)
})

t.test('an outage that returns before its end was posted is posted again', async t => {
  const leader = new Leader().pass(100, POOL)
  leader.isReceiverUp = false
  leader.pass(100).isReceiverUp = true
  t.strictSame(leader.pass(100, POOL).messages, [`15 +${POOL_ID}`, `200 +${POOL_ID}`])
})

t.test('an open problem does not hide an outage on another gateway', async t => {
  const site = (node: string): Given => ({ alert: 'RaftNginxSiteErrors', site: 'a', node })
  const sites = new Leader().pass(100, site('n3')).pass(100, site('n3'), site('n2'))
  t.strictSame(sites.pass(100, site('n2')).pass(100, site('n3')).messages, [
    '15 +RaftNginxSiteErrors/a',
    '100 +RaftNginxSiteErrors/a',
  ])
  const pool = (node: string): Given => ({ ...POOL, node })
  const pools = new Leader().pass(100, pool('n1')).pass(100, pool('n1'), pool('n2'))
  t.strictSame(pools.pass(100, pool('n3')).messages, [`15 +${POOL_ID}`, `200 +${POOL_ID}`])
})

t.test('500 pools that fail at once are one message, and so is their recovery', async t => {
  const pools = Array.from({ length: 500 }, (_, at) => ({ ...POOL, pool: `p${at}` }))
  const leader = new Leader().pass(300, ...pools)
  t.equal(leader.tracker.posted.open.length, TRACKED_MAX + 1)
  t.equal(leader.pass(300).messages.length, 2)
  t.strictSame(leader.tracker.posted.open, [])
})

t.test('a problem that is only out of sight has not ended', async t => {
  const { messages } = new Leader().pass(100, DISK).pass(300, DOWN).pass(100, DISK)
  t.strictSame(messages, [
    '15 +RaftNginxDiskNearlyFull/n1',
    '160 +RaftNginxAgentDown/n1',
    '425 -RaftNginxAgentDown/n1',
  ])
  const further: Given = { alert: 'RaftNginxPoolDown', subject: 'further' }
  t.notMatch(new Leader().pass(100, POOL).pass(300, further).messages.join(), '-Raft')
})

t.test('a consequence is posted only if it outlasts its cause', async t => {
  const errors: Given = { alert: 'RaftNginxSiteErrors', site: 'a.example', causedBy: POOL_ID }
  const expected = [`15 +${POOL_ID}`, `125 -${POOL_ID}`]
  const after = (seconds: number) => new Leader().pass(100, POOL, errors).pass(seconds, errors)
  t.strictSame(after(60).pass(100).messages, expected)
  t.strictSame(after(100).messages, [...expected, '175 +RaftNginxSiteErrors/a.example'])
})

t.test('a receiver that comes back learns what it has missed, in one message', async t => {
  const leader = new Leader()
  leader.isReceiverUp = false
  leader.pass(100, POOL).pass(100, DISK).isReceiverUp = true
  t.strictSame(leader.pass(100, DISK).messages, [`200 +RaftNginxDiskNearlyFull/n1 -${POOL_ID}`])
})

t.test('the leader posts the end of an outage once, however many voters tell of it', async t => {
  const leader = new Leader()
  const outage = { id: 'a', since: 0, urlId: 'u' }
  leader.tracker.adoptLeaderlessPeriod(outage, 0)
  leader.tracker.adoptLeaderlessPeriod({ ...outage, id: 'b' }, 0)
  leader.pass(100).change().tracker.adoptLeaderlessPeriod(outage, 100_000)
  t.strictSame(leader.pass(100).messages, ['30 -RaftNginxNoLeader'])
})
