// tier: long

/** Sites, pools and their forms in Chromium, with real gateways and servers. `--screenshots DIR` saves every screen. */
import t, { type Test } from 'tap'
import { startCluster } from '../whole-cluster/harness.ts'
import { BROWSER, openTab } from './browser.ts'
import { equalCommands } from './command-flows.ts'
import { sceneOf } from './scene.ts'
import {
  canaries,
  deadServers,
  edits,
  firstSite,
  manySites,
  questions,
  ruleForms,
  siteTokens,
  tcpSite,
  traffic,
} from './site-flows.ts'
import { type SiteScene, withSites } from './site-scene.ts'

const TIMEOUT_MS = 14 * 60_000

const FLOWS: Readonly<Record<string, (t: Test, scene: SiteScene) => Promise<void>>> = {
  'the first site': firstSite,
  'its traffic': traffic,
  'a TCP site': tcpSite,
  'explain and export': questions,
  'edits, also by two at once': edits,
  'a drain and a canary': canaries,
  'forms of rules, pools and certificates': ruleForms,
  'each form shows a command that does the same': equalCommands,
  'all servers are dead': deadServers,
  'many sites': manySites,
  'tokens with scopes': siteTokens,
}

t.setTimeout(TIMEOUT_MS)

if (BROWSER === undefined) t.plan(0, 'chromium is not installed; CHROMIUM may name its path')
else {
  const tab = await openTab(t, BROWSER)
  const options = { timeout: TIMEOUT_MS }
  await t.test('a cluster with sites', options, async t => {
    const cluster = await startCluster(t, { compiler: 'auto' }, { election_timeout_ms: 3_000 })
    const scene = await withSites(t, sceneOf(tab, cluster))
    t.teardown(() => tab.page.goto('about:blank'))
    for (const [name, flow] of Object.entries(FLOWS))
      await t.test(name, options, t => tab.page.goto('about:blank').then(() => flow(t, scene)))
  })
  t.strictSame(tab.faults, [], 'no script has failed, and the policy has blocked nothing')
  t.end()
}
