import type { Test } from 'tap'
import { agentUrl, nodeOf } from '../../../scripts/lib/layout.ts'
import { until } from '../../../scripts/lib/until.ts'
import type { CreatedToken } from '../access/tokens/acl-requests.ts'
import { IS_SHORT_RUN } from '../tier.ts'
import type { Scene } from './scene.ts'

const TOKENS = '/v1/cluster/acl/tokens'

/** Buttons that change nothing in the cluster. */
const HARMLESS =
  /^(?:Sign out|\w+ theme|Copy.*|Download|Watch live|Previous.*|Next.*|.*\/|Close message)$/

/** Each token, on an agent's port while tokens are on. */
export async function limitedTokens(
  t: Test,
  { tab, cluster, store, shell }: Scene,
  admin: string,
): Promise<void> {
  const { page } = tab
  const headers = { 'X-Consul-Token': admin }
  const ask = <Reply>(method: 'POST' | 'PUT' | 'DELETE', path: string, json?: unknown) =>
    store.request<Reply>(method, path, { headers, ...(json !== undefined && { json }) })
  const changes = ['shop.example', 'bank.example'].map(id => ({
    kind: 'maintenance',
    id,
    rule: {},
  }))
  await ask('POST', '/v1/rules', { changes })
  await shell(`raft-nginx --token=${admin} cert import shop.pem shop.key`)
  for (const colour of ['green', 'blue']) await ask('PUT', '/v1/kv/app/colour', colour)
  const tabs = () =>
    page.getByRole('navigation', { name: 'Views' }).getByRole('link').allInnerTexts()
  const changing = async (view: string, text: string | RegExp): Promise<string[]> => {
    await page.evaluate(`location.hash = '#/${view}'`)
    await tab.sees(text)
    const names = await page.evaluate<string[]>(
      '[...document.querySelectorAll("button:not([aria-pressed])")].map(each => each.ariaLabel ?? each.textContent)',
    )
    return names.filter(name => !HARMLESS.test(name))
  }
  const agent = agentUrl(nodeOf(cluster.place, 'node0'))
  await page.goto(`${agent}/ui/`)
  const signIn = async (name: string, fields: object): Promise<string> => {
    const { secret, accessor } = await ask<CreatedToken>('POST', TOKENS, { name, ...fields })
    await until('node0 knows the token', async () => {
      const url = `${agent}/v1/caller`
      return (await (await fetch(url, { headers: { 'X-Consul-Token': secret } })).text()).includes(
        name,
      )
    })
    await page.evaluate("location.hash = ''")
    await page.getByLabel('Token').fill(secret)
    await page.keyboard.press('Enter')
    await tab.sees(name, page.locator('.bar'))
    return accessor
  }

  await signIn('watcher', { role: 'monitor' })
  t.strictSame(await tabs(), [
    'Sites',
    'State machines',
    'Pools',
    'Rules',
    'Certificates',
    'History',
    'Fleet',
    'Config sync',
  ])
  t.strictSame(await changing('fleet', 'members ready'), [])
  t.strictSame(await changing('rules', 'bank.example'), [])
  if (!IS_SHORT_RUN) await tab.inspect(t, 'monitor')
  t.strictSame(await changing('certificates', 'www.shop.example'), [])
  t.strictSame(await changing('configuration', 'Back to revision'), [])
  t.equal(await page.locator('main a[href]').count(), 0, 'no link to a difference')
  await tab.button('Sign out').click()

  await signIn('reader', { rules: [{ prefix: 'app/', access: 'read' }] })
  t.strictSame(await tabs(), ['Keys'])
  t.strictSame(await changing('keys?key=app/colour', 'green'), [])
  t.strictSame(await changing('fleet', 'has no permission for this view'), [])
  await tab.button('Sign out').click()

  const accessor = await signIn('deploy', { allow: ['site:shop.example'] })
  t.strictSame(await tabs(), ['Sites', 'Rules', 'Certificates'])
  t.strictSame(
    await changing('certificates', 'www.shop.example'),
    ['Import', 'Issue a certificate'],
    'it lacks the second name',
  )
  const own = [
    'New rule',
    ...['Edit', 'Turn off', 'Remove'].map(verb => `${verb} maintenance shop.example`),
  ]
  t.strictSame(await changing('rules?kind=maintenance', 'closed with 503'), own)
  if (!IS_SHORT_RUN) await tab.inspect(t, 'one-site')
  await tab.button('Remove maintenance shop.example').click()
  await tab.confirm('Removed maintenance')
  await ask('DELETE', `${TOKENS}/${accessor}`)
  await tab.sees('unknown, revoked or expired')
}
