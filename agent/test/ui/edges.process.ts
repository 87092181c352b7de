// tier: long

/** The page in Chromium, with 1,000 edges in memory. `--screenshots DIR` saves its screens. */
import t from 'tap'
import { serve } from '../server/http/harness.ts'
import { NAMES, thousandEdges } from '../sites/status/thousand.ts'
import { BROWSER, openTab } from './browser.ts'

const TIMEOUT_MS = 300_000

t.setTimeout(TIMEOUT_MS)

if (BROWSER === undefined) t.plan(0, 'chromium is not installed; CHROMIUM may name its path')
else {
  const tab = await openTab(t, BROWSER)
  const { off, states, member, roster, groups } = thousandEdges('1.2.3')
  off.add('e017').add('e300')
  states.set('e600', { status: { nginx: 'down' } })
  for (const name of NAMES.slice(980)) states.set(name, { version: '1.2.0' })
  const { http } = await serve(t, {
    edges: { tree: { tree: member.tree, roster }, groups },
    sendToAgent: () => Promise.reject(new Error('gone')),
  })
  t.teardown(() => tab.page.goto('about:blank'))
  await t.test('groups, outliers and one edge', { timeout: TIMEOUT_MS }, async t => {
    await tab.page.goto(`http://127.0.0.1:${http.port}/ui/#/fleet`)
    await tab.sees('1,000 edges: 878 well, 101 off, 21 in trouble')
    await tab.sees('Edges are off, or cut off from the core')
    t.ok((await tab.page.locator('tr').count()) < 40, 'few rows')
    await tab.inspect(t, 'edges')
    await tab.link('us').click()
    await tab.sees('1–10 of 500')
    await tab.page.getByRole('searchbox', { name: 'Search edges' }).fill('e654')
    await tab.link('e654').click()
    await tab.sees('Place in the tree')
    await tab.link('e600').click()
    await tab.sees('nginx is down')
    await tab.inspect(t, 'edge')
    t.strictSame(tab.faults, [])
  })
  t.end()
}
