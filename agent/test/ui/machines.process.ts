// tier: long

/** State machines in Chromium, with large tables, a failover and tokens. `--screenshots DIR` saves every screen. */
import t from 'tap'
import { startCluster } from '../whole-cluster/harness.ts'
import { BROWSER, openTab } from './browser.ts'
import { largeTables, manyLines, outages, overview, tokens } from './machine-flows.ts'
import { sceneOf } from './scene.ts'

const TIMEOUT_MS = 14 * 60_000

const FLOWS = {
  'nodes, sites, timers and errors': overview,
  'a million rows, odd names and large values': largeTables,
  'thousands of lines': manyLines,
  'a failing request, a failover and a restart': outages,
  'a monitor and a pipeline': tokens,
}

t.setTimeout(TIMEOUT_MS)

if (BROWSER === undefined) t.plan(0, 'chromium is not installed; CHROMIUM may name its path')
else {
  const tab = await openTab(t, BROWSER)
  const options = { timeout: TIMEOUT_MS }
  await t.test('a cluster with state machines', options, async t => {
    const cluster = await startCluster(t, { compiler: 'auto' }, { election_timeout_ms: 3_000 })
    const scene = sceneOf(tab, cluster)
    t.teardown(() => tab.page.goto('about:blank'))
    for (const [name, flow] of Object.entries(FLOWS))
      await t.test(name, options, t => tab.page.goto('about:blank').then(() => flow(t, scene)))
  })
  t.strictSame(tab.faults, [], 'no script has failed, and the policy has blocked nothing')
  t.end()
}
