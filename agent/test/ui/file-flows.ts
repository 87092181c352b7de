import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Test } from 'tap'
import type { SiteScene } from './site-scene.ts'

export const SHOP = 'shop.example'

export async function files(t: Test, scene: SiteScene): Promise<void> {
  const { tab, open, shell, backends, cluster, readSite } = scene
  const fileOf = (to: string, rest = ''): string =>
    `name: shop\nsites:\n  ${SHOP}:\n    tls: off\n    to: ${to}\n${rest}`
  const [{ address }] = backends
  const text = tab.field('YAML or JSON')
  await open('sites')
  await tab.button('Apply a file').press('Enter')
  await text.fill(fileOf(address, '    chek: /<b>\npools:\n  api: 10.0.0:80\n'))
  await tab.sees('The file has 2 mistakes')
  await tab.sees(/^Line 6: .*did you mean check\?.*chek: \/<b>/)
  await tab.inspect(t, 'apply-mistakes')

  const file = join(cluster.place.directory, 'sites.yaml')
  const good = fileOf(address, 'rules:\n  redirect:\n    /a: /b\n')
  writeFileSync(file, `\ufeff${good.replaceAll('\n', '\r\n')}`, 'utf16le')
  await tab.page.getByLabel('YAML or JSON, from a file').setInputFiles(file)
  await tab.sees('2 new, 0 unchanged')
  await shell('raft-nginx redirect add /a /theirs')
  await tab.confirm('the planned changes are out of date')
  await tab.button('Show the difference').press('Enter')
  await tab.sees('~ redirect /a: to /theirs → /b')
  await tab.inspect(t, 'apply-difference')
  const command = await tab.confirm('Applied the file: 1 new, 1 changed')
  t.match(await shell(command), /^unchanged: 1 site, 0 pools, 1 rule\n/, 'the command agrees')

  await tab.button('Apply a file').press('Enter')
  await text.fill('name: shop\n')
  await tab.sees('2 removed')
  await tab.confirm('Nothing was changed: the file has no sites')
  await text.fill(good.replace(address, '127.0.0.1:1'))
  await tab.sees('→ 127.0.0.1:1')
  await tab.confirm('new backends do not answer')
  await tab.button('Apply anyway').waitFor()
  t.strictSame((await readSite(SHOP)).spec.to, [address])
}

export async function promotion(t: Test, scene: SiteScene): Promise<void> {
  const { tab, open, shell, backends, readSite } = scene
  const [, { address }] = backends
  await shell(`raft-nginx pool set next ${address}`)
  await shell(`raft-nginx canary set ${SHOP} --to next --percent 5`)
  await open(`sites?site=${SHOP}`)
  await tab.button(`Promote the canary of ${SHOP}`).press('Enter')
  await tab.sees('The canary ends')
  await tab.picture(t, 'promote')
  t.equal(await tab.confirm('Promoted next'), `raft-nginx canary remove --promote ${SHOP}`)
  t.strictSame((await readSite(SHOP)).spec.to, [address])
  t.notMatch(await shell('raft-nginx canary list'), SHOP)

  await tab.button('As nginx text').press('Enter')
  await tab.sees(`server_name ${SHOP}`)
  await tab.picture(t, 'nginx-text')
  const shown = await tab.page.locator('dialog pre').textContent()
  // Each member names its own port.
  const common = (text: string | null): string => `${text}`.replace(/listen .*/g, '').trim()
  t.equal(common(shown), common(await shell(await tab.command())))
}
