import { readFileSync } from 'node:fs'
import type { Test } from 'tap'
import type { KeyHistory } from '../../src/keys/api/api-types.ts'
import { OPTIONS } from './browser.ts'
import type { Scene } from './scene.ts'

const SETTINGS =
  '{"currency":"EUR","account":12345678901234567890,"checkout":{"open":true,"methods":["card","invoice"]}}'

export async function browsing(t: Test, { tab, store, open }: Scene): Promise<void> {
  const { page } = tab
  const count = OPTIONS.long ? 1_000_000 : 1_000
  const nameOf = (number: number): string => String(number).padStart(7, '0')
  for (let from = 0; from < count; from += 1_000) {
    const pairs = Array.from({ length: 1_000 }, (_, at) => [`users/${nameOf(from + at)}`, 'x'])
    await store.request('POST', '/key', { json: Object.fromEntries(pairs) })
  }
  await store.put('app/settings', '{"currency":"USD"}')
  await store.put('app/settings', SETTINGS)
  await open('keys')
  await tab.button('app/').waitFor()
  await tab.button('users/').click()
  await tab.button('Next').click()
  await tab.link(nameOf(199)).waitFor()
  t.equal(await page.locator('a.entry').count(), 100, 'a folder holds one page')
  await tab.button('Previous').click()
  await tab.link(nameOf(0)).waitFor()
  await page.keyboard.press('/')
  await page.keyboard.type(`users/${nameOf(count - 1)}`)
  await tab.link(nameOf(count - 1)).waitFor()
  await page.getByRole('searchbox').fill('nothing')
  await tab.sees('No keys begin with “nothing”')
  await page.getByRole('searchbox').clear()
  await tab.button('app/').press('ArrowRight')
  await tab.link('settings').waitFor()
  await page.keyboard.press('ArrowDown')
  await page.keyboard.press('Enter')
  await tab.sees('"account": 12345678901234567890,')
  await tab.inspect(t, 'keys')
}

export async function editing(t: Test, { tab, store, open }: Scene): Promise<void> {
  const key = 'app/banner'
  const fields = { flags: 2n ** 64n - 1n, contentType: 'text/plain', ttl: '1h' }
  const { modifyIndex } = await store.put(key, 'Sale\r\ntoday', fields)
  const stored = async () => (await store.get(key))?.value
  await open(`keys?key=${key}`)
  await tab.button('Edit').click()
  await tab.field('Value').fill('Sale\ntomorrow')
  await store.put(key, 'Closed', fields)
  await tab.sees('Somebody changed this key')
  const refused = tab.page.waitForResponse(response => response.status() === 412)
  await tab.field('Value').press('Control+Enter')
  t.equal((await refused).request().headers()['if-match'], `"${modifyIndex}"`)
  t.equal(await stored(), 'Closed', 'whoever edited first is not overwritten')
  await tab.inspect(t, 'conflict')
  await tab.button('Let my text replace it').click()
  await tab.button('Save').click()
  await tab.sees(`Saved ${key}`)
  t.equal(await stored(), 'Sale\r\ntomorrow', 'line ends are kept')
  const headers = { 'X-Raft-Min-Index': String((await store.list(key)).index) }
  const { current } = await store.request<KeyHistory>('GET', `/v1/history/${key}`, { headers })
  t.has(current, { flags: String(fields.flags), contentType: 'text/plain', ttlMs: 3_600_000 })
  await tab.button('Undo').click()
  await tab.sees('Undone')
  t.equal(await stored(), 'Closed')
  await tab.sees(`index ${(await store.get(key))?.modifyIndex}`)
  await tab.button('Delete').click()
  await tab.confirm('This key does not exist')
  await tab.button(`Restore index ${modifyIndex}`).click()
  await tab.confirm(`Saved ${key}`)
  t.equal(await stored(), 'Sale\r\ntoday')
  await store.put(key, 'Later')
  await tab.button('Undo').click()
  await tab.sees('Undo failed')
  t.equal(await stored(), 'Later', 'undo has a guard too')
  await tab.button('Close message').click()
}

export async function unusualValues(t: Test, { tab, store, open, shell }: Scene): Promise<void> {
  const { page } = tab
  const key = "-<b>it's</b> $HOME ?#%+ 键"
  const value = '<img src=x onerror=alert(1)>'
  await open('keys')
  await tab.button('New key').click()
  await tab.field('Key').fill(key)
  await tab.field('Value').fill(value)
  const command = await tab.confirm(`Saved ${key}`)
  await tab.sees(value, page.locator('pre'))
  t.equal(await page.locator('main :is(b, img)').count(), 0, 'text stays text')
  await store.delete(key)
  await shell(command)
  t.equal((await store.get(key))?.value, value, 'the command line does the same')

  const buffer = Buffer.from(Array.from({ length: 256 }, (_, byte) => byte))
  await tab.button('New key').click()
  await tab.field('Key').fill(key)
  await page
    .getByLabel('Load a file')
    .setInputFiles({ name: 'logo', mimeType: 'image/png', buffer })
  await tab.sees('cannot be edited as text')
  await tab.confirm('This key exists already')
  await tab.field('Key').fill('app/logo')
  await tab.confirm('f8 f9 fa fb fc fd fe ff')
  const download = page.waitForEvent('download')
  await tab.button('Download').click()
  t.strictSame(readFileSync(await (await download).path()), buffer)
  await tab.button('Close message').click()
}
