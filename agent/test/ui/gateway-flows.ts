import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Test } from 'tap'
import { pasted } from '../../../njs/test/rules/fleet.ts'
import { gatewayUrl, nodeOf } from '../../../scripts/lib/layout.ts'
import { kill, reloadGateway } from '../../../scripts/lib/operations.ts'
import { startRelay } from '../../../scripts/lib/relay-server.ts'
import { siteCertificate } from '../../../scripts/lib/site-certificate.ts'
import { until } from '../../../scripts/lib/until.ts'
import { SITE } from './browser.ts'
import type { Scene } from './scene.ts'
import { limitedTokens } from './token-flows.ts'

export async function rules(t: Test, { tab, open, shell }: Scene): Promise<void> {
  const node = await open('rules')
  await tab.sees('No rules yet')
  t.equal(await tab.page.getByText('Active index').count(), 0, 'quiet without rules')
  await tab.inspect(t, 'empty')
  for (const line of await tab.page.locator('.empty code').allInnerTexts()) await shell(line)
  await tab.sees('scan', tab.row('203.0.113.0/24'))
  await tab.sees('Active index')
  await tab.sees('no compiler runs', tab.row(node.id))
  await tab.button('Turn off limit login').click()
  t.equal(await tab.confirm(/^off$/), 'raft-nginx rules off limit login')
  await tab.inspect(t, 'rules')
  await tab.button('Undo').click()
  await tab.sees(/^on$/, tab.row('login'))
  const remove = tab.button('Remove deny 203.0.113.0/24')
  await remove.click()
  const command = await tab.confirm('Removed deny')
  await remove.waitFor({ state: 'detached' })
  await tab.button('Undo').click()
  await tab.sees('scan', tab.row('203.0.113.0/24'))
  await shell(command)
  await remove.waitFor({ state: 'detached' })
  await tab.page.getByRole('searchbox').fill('nothing')
  await tab.sees('No rule matches')
}

export async function certificates(t: Test, { tab, cluster, open }: Scene): Promise<void> {
  await open('certificates')
  await tab.sees('No certificates yet')
  const { certificate, key } = await siteCertificate(['shop.example', 'www.shop.example'])
  writeFileSync(join(cluster.place.directory, 'shop.pem'), certificate)
  writeFileSync(join(cluster.place.directory, 'shop.key'), key)
  await tab.button('Import').press('Enter')
  await tab.field('Certificate and intermediates').fill(certificate)
  await tab.page
    .getByLabel('Private key, from a file')
    .setInputFiles(join(cluster.place.directory, 'shop.key'))
  await until('the file is read', async () => (await tab.field('Private key').inputValue()) === key)
  await tab.confirm('Imported a certificate for shop.example')
  await tab.sees(/^(29|30)$/, tab.row('shop.example'))
  await tab.inspect(t, 'certificates')
  await tab.button('Remove shop.example').press('Enter')
  t.equal(await tab.confirm('No certificates yet'), 'raft-nginx cert remove shop.example')
}

export async function configuration(
  t: Test,
  { tab, cluster, store, open, shell }: Scene,
): Promise<void> {
  await open('configuration')
  const push = (await tab.page.getByText('config-sync push').textContent()) ?? ''
  const folder = join(cluster.place.directory, 'sites/http.d')
  mkdirSync(folder, { recursive: true })
  for (const name of ['shop', 'store']) {
    writeFileSync(
      join(folder, 'shop.conf'),
      `server {\n    listen 127.0.0.1:${cluster.place.shape.basePort + 2};\n    server_name ${name}.example;\n}\n`,
    )
    await shell(push)
  }
  await tab.sees('+ server_name store.example;')
  await tab.inspect(t, 'configuration')
  await tab.button('Undo last push').click()
  await tab.sees('- server_name store.example;')
  t.match(await tab.confirm('Rolled back'), /^raft-nginx config-sync rollback \d$/)
  t.match((await store.get('nginx/http.d/shop.conf'))?.value, 'shop.example')

  // The page still shows a trial push that has ended.
  const status = await store.request<object>('GET', '/v1/structure/status')
  const canary = { state: 'running', node: 'node0', time: 0 }
  await tab.page.route(/structure\/status/, route => route.fulfill({ json: { ...status, canary } }))
  await tab.button('Withdraw').press('Enter')
  await tab.confirm('nothing was changed')
  await tab.page.unrouteAll({ behavior: 'ignoreErrors' })
  t.match((await store.get('nginx/http.d/shop.conf'))?.value, 'shop.example')
}

/** Turns tokens on, and leaves node0 dead. */
export async function throughGateway(t: Test, scene: Scene): Promise<void> {
  const { tab, cluster, store } = scene
  const { page } = tab
  const { place } = cluster
  const node = nodeOf(place, 'node0')
  const port = node.gatewayPort + 1
  const statusOf = async (url: string, token = '', method = 'GET'): Promise<number> => {
    const answer = await fetch(url, { method, headers: token ? { 'X-Consul-Token': token } : {} })
    await answer.body?.cancel()
    return answer.status
  }
  t.equal(await statusOf(`${gatewayUrl(node)}/ui/`), 404, 'a gateway has no page by default')
  const site = pasted('tokens-and-remote-access.md', 'Through a gateway')
    .replace('443 ssl', `127.0.0.1:${port}`)
    .replace(/^ *ssl_.*$/gm, '')
  mkdirSync(join(node.prefix, 'sites'), { recursive: true })
  writeFileSync(join(node.prefix, 'sites/ops.conf'), site)
  await reloadGateway(place, node)
  const api = `http://127.0.0.1:${port}/ui/api/v1`
  await until('nginx listens', () => statusOf(api).then(Boolean, () => false))
  await page.goto(`http://${SITE}:${port}/ui`)
  await tab.sees('raft-nginx acl add')
  t.equal(
    await statusOf(`${api}/cluster/leader`, 'invented', 'POST'),
    401,
    'closed without a valid token',
  )

  type Created = { readonly secret: string }
  const { secret: admin } = await store.request<Created>('POST', '/v1/cluster/acl/bootstrap')
  const create = (json: object): Promise<Created> =>
    store.request('POST', '/v1/cluster/acl/tokens', { json, headers: { 'X-Consul-Token': admin } })
  const { secret: writer } = await create({ rules: [{ prefix: '', access: 'write' }] })
  const { secret: monitor } = await create({ role: 'monitor' })
  await until(
    'node0 knows the last token',
    async () => (await statusOf(`${api}/fleet`, monitor)) === 200,
  )
  const statuses = (path: string, method?: string): Promise<number[]> =>
    Promise.all(['', writer, monitor, admin].map(token => statusOf(api + path, token, method)))
  t.strictSame(await statuses('/fleet'), [401, 403, 200, 200])
  t.strictSame(await statuses('/kv/nginx/none?stale'), [401, 403, 403, 404])
  t.strictSame(await statuses('/rules', 'POST'), [401, 403, 403, 400])
  t.strictSame(await statuses('/cluster/acl/tokens'), [404, 404, 404, 404])
  t.strictSame(await statuses('/structure/push', 'POST'), [404, 404, 404, 404])
  t.strictSame(await statuses('/cluster/backup'), [404, 404, 404, 404])

  await limitedTokens(t, scene, admin)
  await page.goto(`http://${SITE}:${port}/ui`)
  for (const [secret, text] of [
    ['wrong', 'unknown, revoked or expired'],
    [admin, 'members ready'],
  ] as const) {
    await page.getByLabel('Token').fill(secret)
    await page.keyboard.press('Enter')
    await tab.sees(text)
    if (secret !== admin) await tab.inspect(t, 'sign-in')
  }
  await startRelay({ ...place, shape: { ...place.shape, relay: true } }, node)
  await kill(node)
  await tab.sees(/node[12] has led since/)
  await tab.sees('No response from node0')
  await tab.link('Keys').click()
  await tab.button('New key').click()
  await tab.field('Key').fill('relayed')
  await tab.confirm('Saved relayed')
  await tab.button('Sign out').click()
  await tab.sees('This cluster needs a token')
}
