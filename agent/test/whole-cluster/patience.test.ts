import { appendFileSync, mkdirSync, truncateSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import t from 'tap'
import { DEFAULT_SHAPE, nodePlace } from '../../../scripts/lib/layout.ts'
import { Patience } from '../../../scripts/lib/patience.ts'

t.test('waits for a node as long as it receives data, and 30 s longer', async t => {
  // Nothing listens on these ports: only the files show progress.
  const node = nodePlace(t.testdir(), { ...DEFAULT_SHAPE, basePort: 1 }, 0)
  mkdirSync(node.dataDirectory, { recursive: true })
  const patience = new Patience([node], { quietMs: 200, lookMs: 10 })
  const begin = performance.now()
  let stalled = begin
  while (performance.now() - begin < 600) {
    stalled = performance.now()
    appendFileSync(join(node.dataDirectory, 'snapshot'), 'more')
    t.ok(await patience.lasts(node, 'node0'))
    await sleep(20)
  }
  while (await patience.lasts(node, 'node0')) await sleep(20)
  t.ok(performance.now() - stalled > 150)
})

t.test('waits longer for an empty node if another member has much data', async t => {
  const directory = t.testdir()
  const shape = { ...DEFAULT_SHAPE, basePort: 1 }
  const leader = nodePlace(directory, shape, 0)
  const joining = nodePlace(directory, shape, 1)
  const members = [leader, joining]
  t.match(new Patience(members).problem('node1'), 'after 30 s without progress')

  const database = join(leader.dataDirectory, 'kv.sqlite')
  mkdirSync(leader.dataDirectory, { recursive: true })
  appendFileSync(database, '')
  truncateSync(database, 1_300_000_000)
  t.match(new Patience(members).problem('node1'), 'after 210 s without progress')

  const begin = performance.now()
  const patience = new Patience(members, { quietMs: 50, lookMs: 10 })
  while (await patience.lasts(joining, 'node1')) await sleep(20)
  t.ok(performance.now() - begin > 350)
})
