// tier: long

/** Files, the history and rollouts in Chromium, with real gateways and servers. `--screenshots DIR` saves every screen. */
import t, { type Test } from 'tap'
import { startCluster } from '../whole-cluster/harness.ts'
import { BROWSER, openTab } from './browser.ts'
import { files, promotion } from './file-flows.ts'
import { groupsAndBackups, history, largeHistory, rollouts } from './history-flows.ts'
import { sceneOf } from './scene.ts'
import { type SiteScene, withSites } from './site-scene.ts'

const TIMEOUT_MS = 14 * 60_000

const FLOWS: Readonly<Record<string, (t: Test, scene: SiteScene) => Promise<void>>> = {
  'a file is applied': files,
  'a canary is promoted, and a site is shown as nginx text': promotion,
  'who, why, undo and rollback': history,
  'very many changes, and a very large one': largeHistory,
  'groups and backups': groupsAndBackups,
  rollouts: rollouts,
}

t.setTimeout(TIMEOUT_MS)

if (BROWSER === undefined) t.plan(0, 'chromium is not installed; CHROMIUM may name its path')
else {
  const tab = await openTab(t, BROWSER)
  const options = { timeout: TIMEOUT_MS }
  await t.test('a cluster that changes', options, async t => {
    const cluster = await startCluster(t, { compiler: 'auto' }, { election_timeout_ms: 3_000 })
    const scene = await withSites(t, sceneOf(tab, cluster))
    t.teardown(() => tab.page.goto('about:blank'))
    for (const [name, flow] of Object.entries(FLOWS))
      await t.test(name, options, t => tab.page.goto('about:blank').then(() => flow(t, scene)))
  })
  t.strictSame(tab.faults, [], 'no script has failed, and the policy has blocked nothing')
  t.end()
}
