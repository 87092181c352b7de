/** A build of VitePress whose URLs have no `.html`. */
import type { Test } from 'tap'
import type { Deployment } from '../deployment.ts'
import { build, openBrowser } from '../frontend.ts'

const SOURCES = {
  '.vitepress/config.mjs': `export default { cleanUrls: true, outDir: 'dist' }`,
  'index.md': '# Manual\n\n[Read the guide](./guide)',
  'guide.md': '# The guide\n\n[Next step](./guide/install)',
  'guide/install.md': '# How to install',
}

export async function testVitePress(t: Test, app: Deployment): Promise<void> {
  await app.run('mkdir .vitepress guide')
  for (const [name, text] of Object.entries(SOURCES)) app.write(name, text)
  await build(app, 'vitepress', 'build')
  await app.apply()

  const tab = await openBrowser(t, app)
  const guide = await tab.page.goto(`${app.url}/guide`)
  t.strictSame([guide?.status(), tab.page.url()], [200, `${app.url}/guide`], 'beside its folder')
  t.equal(guide?.headers()['cache-control'], 'no-cache')
  await tab.link('Next step').click()
  await tab.sees('How to install')
  t.equal((await tab.page.reload())?.status(), 200)
  t.equal((await tab.page.goto(`${app.url}/no/such/page`))?.status(), 404)
  await tab.sees('PAGE NOT FOUND')
  t.strictSame(tab.faults, [])

  t.equal((await app.fetch('/guide/install/', '-L')).url, `${app.url}/guide/install`)
  const script = (await app.run('cd dist; ls assets/app.*.js')).trim()
  t.match((await app.fetch(`/${script}`)).headers['cache-control'], /immutable/)
  t.notMatch((await app.fetch('/assets/gone.js')).headers['cache-control'] ?? '', /immutable/)
}
