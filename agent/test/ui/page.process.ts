// runs: network

/** The web page in Chromium, on a real cluster. `--screenshots DIR` saves every screen; `--long` stores a million keys. */
import type { Request } from 'playwright-core'
import t, { type Test } from 'tap'
import { agentUrl } from '../../../scripts/lib/layout.ts'
import { longSubtest } from '../tier.ts'
import { startCluster } from '../whole-cluster/harness.ts'
import { BROWSER, openTab, SITE } from './browser.ts'
import { failures, members, quarantine, traffic, useGateways } from './fleet-flows.ts'
import { certificates, configuration, rules, throughGateway } from './gateway-flows.ts'
import { browsing, editing, unusualValues } from './key-flows.ts'
import { machines } from './machine-flows.ts'
import { type Scene, sceneOf } from './scene.ts'

const TIMEOUT_MS = 14 * 60_000
/** The browser takes the processor from the agents; that must not cause elections. */
const SETTINGS = { structure: { enabled: true }, election_timeout_ms: 1_500 }

type Flows = Readonly<Record<string, (t: Test, scene: Scene) => Promise<void>>>

const FLOWS: Flows = {
  'files and their headers': serving,
  'paging, search and keyboard': browsing,
  'edits with a guard, history and undo': editing,
  'markup, shell syntax and binary values': unusualValues,
  'a state machine: its logs, rows and SQL': machines,
}

const LONG_FLOWS: Flows = {
  rules,
  certificates,
  configuration,
  'members and their traffic': traffic,
  'add, remove, hand over': members,
  'the leader, the majority and the serving agent are lost': failures,
  'tokens, and a gateway that serves the page': throughGateway,
}

t.setTimeout(TIMEOUT_MS)

if (BROWSER === undefined) t.plan(0, 'chromium is not installed; CHROMIUM may name its path')
else {
  const tab = await openTab(t, BROWSER)
  const options = { timeout: TIMEOUT_MS }
  await t.test('a cluster of keys', options, async t => {
    const scene = sceneOf(tab, await startCluster(t, {}, SETTINGS))
    t.teardown(() => tab.page.goto('about:blank'))
    await useGateways(scene)
    for (const [name, flow] of Object.entries(FLOWS))
      await t.test(name, options, t => flow(t, scene))
    for (const [name, flow] of Object.entries(LONG_FLOWS))
      await longSubtest(t, name, t => flow(t, scene), options)
  })
  await longSubtest(t, 'another state machine, and quarantine', t => quarantine(t, tab), options)
  t.strictSame(tab.faults, [], 'no script has failed, and the policy has blocked nothing')
  t.end()
}

async function serving(t: Test, { tab, cluster }: Scene): Promise<void> {
  const node = await cluster.leader()
  const url = `${agentUrl(node)}/ui/`
  // A browser without a window may not ask for the icon.
  const loaded = new Set(['icon.svg'])
  const note = (request: Request) => loaded.add(request.url().slice(url.length))
  tab.page.on('request', note)
  await tab.page.goto(url)
  await tab.sees('members ready')
  await tab.page.evaluate('document.fonts.ready.then(() => {})')
  tab.page.off('request', note)
  const first = [...loaded].filter(name => !name.startsWith('api/'))
  t.strictSame(first.sort(), ['', 'app.css', 'app.js', 'font.woff2', 'icon.svg'])
  let bytes = 0
  for (const name of [...first, 'charts.js']) {
    const { status, headers } = await fetch(url + name, { method: 'HEAD' })
    t.equal(status, 200)
    t.match(headers.get('content-security-policy'), /^default-src 'none'(?!.*unsafe)/)
    const again = await fetch(url + name, {
      headers: { 'If-None-Match': headers.get('etag') ?? '' },
    })
    t.equal(again.status, 304)
    if (first.includes(name)) bytes += Number(headers.get('content-length'))
  }
  t.ok(bytes > 0 && bytes < 150_000, `${bytes} bytes at a first visit`)
  await tab.link('Fleet').click()
  await tab.page.locator('.plot canvas').first().waitFor()
  t.equal((await fetch(`${url}main.js`)).status, 404)
  t.match(await (await fetch(`${url}licences.txt`)).text(), /Open Font License.*preact.*uplot/s)
  const foreign = await fetch(`${url}api/v1/kv/a`, {
    method: 'PUT',
    headers: { Origin: 'http://other.example' },
  })
  t.match(await foreign.text(), 'FOREIGN_PAGE')
  await tab.page.goto(`http://${SITE}:${node.httpPort}/ui`)
  await tab.sees('server.allowed_hosts')
}
