import { appendFileSync, mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import t from 'tap'
import { DEFAULT_SHAPE, nodePlace } from '../../../scripts/lib/layout.ts'
import { Patience } from '../../../scripts/lib/patience.ts'

t.test('waits for a node as long as it receives data, and 30 s longer', async t => {
  // Nothing listens on these ports: only the files show progress.
  const node = nodePlace(t.testdir(), { ...DEFAULT_SHAPE, basePort: 1 }, 0)
  mkdirSync(node.dataDirectory, { recursive: true })
  const patience = new Patience({ quietMs: 200, lookMs: 10 })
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
