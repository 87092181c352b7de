/** The view of state machines. CI runs `machines`; machines.process.ts runs all. */
import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import type { Test } from 'tap'
import { agentUrl } from '../../../scripts/lib/layout.ts'
import { kill, start } from '../../../scripts/lib/operations.ts'
import { until } from '../../../scripts/lib/until.ts'
import type { CreatedToken } from '../access/tokens/acl-requests.ts'
import { machineOf, Operator, post } from '../machines/deployed.ts'
import type { Tab } from './browser.ts'
import type { Scene } from './scene.ts'

const MARKUP = '<img src=x onerror=alert(1)>'
const ODD_TABLE = `<b>a "b" 'c' & #?</b>`

function numbers(count: number): string {
  return `WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < ${count})`
}

const ORDERS = `CREATE TABLE orders (id INTEGER PRIMARY KEY, note TEXT, total, photo BLOB);
  INSERT INTO orders VALUES (1, '${MARKUP}', 9223372036854775807, x'00ff'), (2, NULL, 0.5, NULL), (3, '', 'NULL', NULL),
    (4, 'two' || char(10) || 'lines', 12, zeroblob(100));
  ${numbers(56)} INSERT INTO orders (note, total) SELECT 'order ' || (n + 4), n * 3 FROM numbers`

const LARGE = `CREATE TABLE events (id INTEGER PRIMARY KEY, what TEXT);
  ${numbers(1_000_000)} INSERT INTO events SELECT n, 'event ' || n FROM numbers;
  CREATE TABLE "${ODD_TABLE.replaceAll('"', '""')}" ("" TEXT, "<i>b</i>", PRIMARY KEY ("", "<i>b</i>")) WITHOUT ROWID;
  ${numbers(30)} INSERT INTO "${ODD_TABLE.replaceAll('"', '""')}" SELECT 'it''s', n + 100 FROM numbers;
  CREATE TABLE files (content, name);
  INSERT INTO files VALUES (unhex(replace(hex(zeroblob(1000000)), '00', '0001feff7f')), 'photo'),
    (replace(hex(zeroblob(1000000)), '00', '键'), 'book'), ('{"a":[9007199254740993],"b":"' || hex(zeroblob(50)) || '"}', 'json'),
    (zeroblob(20000000), 'film');
  CREATE TABLE wide (${Array.from({ length: 70 }, (_, at) => `c${at + 1} DEFAULT 'v${at + 1}'`)}); INSERT INTO wide DEFAULT VALUES;
  CREATE VIEW totals AS SELECT count(*) AS orders FROM orders`

function shop(...migrations: string[]): string {
  return `import { defineMachine } from 'raft-nginx/machine'
export default defineMachine({
  name: 'shop',
  migrations: ${JSON.stringify(migrations)},
  public: ['say'],
  commands: {
    say(db, { text, times = 1 }) { for (let n = 1; n <= times; n++) console.log(times > 1 ? text + n : text) },
    fail(db, { text }) { throw new Error(text) },
    remind: (db, args, { after }) => after(3_600_000, 'say', args),
  },
})`
}

function cellsOf(tab: Tab, row: number): Promise<string[]> {
  return tab.page.locator('tbody tr').nth(row).locator('th, td').allInnerTexts()
}

async function runSql(tab: Tab, sql: string, outcome: string | RegExp): Promise<void> {
  await tab.field('SELECT statement').fill(sql)
  await tab.button('Run').click()
  await tab.sees(outcome)
}

export async function machines(t: Test, { tab, cluster, store, open }: Scene): Promise<void> {
  const { page } = tab
  const operator = new Operator(t, cluster)
  await operator.deploy('shop.ts', shop(ORDERS))
  const node = await open('machines')
  await tab.sees('on 3 nodes', tab.row('shop'))
  await tab.picture(t, 'machines')
  await tab.link('shop').click()
  await store.request('POST', '/fsm/shop/remind', { json: { text: MARKUP } })
  for (const text of ['Version 1, from shop.ts', '/fsm/shop/', '1 waiting', MARKUP])
    await tab.sees(text)

  await tab.link('Logs').click()
  await tab.sees('No recent lines')
  await store.request('POST', '/fsm/shop/say', { json: { text: `said ${MARKUP}` } })
  await until('a command has failed', async () => {
    return (await post(node, 'shop/fail', { text: `failed ${MARKUP}` })).status === 500
  })
  await tab.sees(`said ${MARKUP}`)
  await tab.sees(`failed ${MARKUP}`)
  await tab.picture(t, 'machine-logs')

  await tab.link('Tables').click()
  await tab.link('orders').click()
  await tab.sees('Rows 1–25')
  t.strictSame(await cellsOf(tab, 0), ['1', MARKUP, '9223372036854775807', "x'00ff'"])
  t.strictSame(await cellsOf(tab, 1), ['2', 'NULL', '0.5', 'NULL'])
  await tab.inspect(t, 'machine-rows')
  await tab.button('Next').click()
  await tab.sees('order 50')

  await tab.link('SQL').click()
  await runSql(tab, 'SELECT note, id, id FROM orders WHERE id = 1', '1 row as of')
  t.strictSame(await cellsOf(tab, 0), [MARKUP, '1', '1'])
  t.equal(await page.locator('main img').count(), 0, 'stored text stays text')
  await tab.picture(t, 'machine-sql')
  await runSql(tab, 'DELETE FROM orders', 'Only one SELECT is allowed')
  await operator.run('machine', 'remove', 'shop', '--yes', '--force')
  await tab.sees('No such state machine')
}

export async function overview(t: Test, { tab, cluster, store, open }: Scene): Promise<void> {
  const operator = new Operator(t, cluster)
  await open('machines')
  await tab.sees('No state machines yet')
  await operator.deploy('shop.ts', shop(ORDERS, LARGE))
  const members = `apply: () => encode(1), query: () => encode(1), snapshot: () => encode(1), restore() {}`
  await operator.deploy('tally.ts', machineOf('tally', '', members))
  await operator.everywhere('shop/none')
  const spec = { machine: 'shop', tls: 'off' }
  await store.request('PUT', '/v1/sites/shop.example', { json: { spec, force: true } })
  const node = await cluster.leader()
  await post(node, 'shop/remind', { text: 'later' })
  await post(node, 'shop/fail', { text: 'out of stock' })
  await tab.sees(/\d\d:\d\d:\d\d/, tab.row('shop').locator('[data-label="Last error"]'))
  await tab.inspect(t, 'machines')
  await tab.link('shop').click()
  for (const text of ['shop.example', 'out of stock', '{"text":"later"}', '1 waiting'])
    await tab.sees(text)
  await tab.inspect(t, 'machine')
  await open('machines?name=tally&tab=tables')
  await tab.sees('tally keeps its state in memory')
}

export async function largeTables(t: Test, { tab, open, shell }: Scene): Promise<void> {
  const { page } = tab
  await open('machines?name=shop&tab=tables&table=events')
  await tab.sees('over 10,000 rows')
  await tab.button('Count all').click()
  await tab.sees('1,000,000 rows')
  await tab.button('Last rows first').click()
  await tab.sees('event 1000000')
  await tab.button('Next').click()
  await tab.sees('Rows 26–50')
  t.strictSame(await cellsOf(tab, 0), ['999975', 'event 999975'])
  await tab.button('Previous').click()
  await tab.sees('event 1000000')

  await tab.link(ODD_TABLE).click()
  await tab.sees('30 rows')
  await tab.button('Next').click()
  await tab.sees('Rows 26–30')
  t.strictSame(await page.getByRole('columnheader').allInnerTexts(), ['""', '<i>b</i>'])
  t.strictSame(await cellsOf(tab, 0), ["it's", '126'])
  await tab.link('totals view').click()
  await tab.row('60').waitFor()
  await tab.link('wide').click()
  await tab.sees('Columns 1–30 of 70')
  await tab.inspect(t, 'machine-wide')
  await tab.button('Next').click()
  await tab.sees('v60')

  await tab.link('files').click()
  const sha = (bytes: Buffer): string => createHash('sha256').update(bytes).digest('hex')
  for (const [button, start, stored] of [
    ['blob, 4.8 MiB', '00 01 fe ff 7f', Buffer.alloc(5_000_000, '0001feff7f', 'hex')],
    ['text, 2.9 MiB', /^键+$/, Buffer.from('键'.repeat(1_000_000))],
  ] as const) {
    await tab.button(button).click()
    await tab.sees(start, tab.dialog)
    const saved = page.waitForEvent('download')
    await tab.button('Download').click()
    t.equal(sha(readFileSync(await (await saved).path())), sha(stored), button)
    await tab.button('Close').click()
  }
  await tab.picture(t, 'machine-files')
  await tab.button('text, 131 B').click()
  await tab.sees('9007199254740993', tab.dialog)
  await tab.inspect(t, 'machine-value')
  await tab.button('Close').click()
  await tab.button('blob, 19 MiB').click()
  await tab.sees('The page opens values of up to 16 MiB')
  await tab.button('Close').click()

  await tab.button('Query').click()
  await tab.button('Run').click()
  await tab.sees('exceeds 10000 rows or 1 MiB')
  await runSql(tab, 'SELECT nothing_here', 'No such column: nothing_here')
  await runSql(tab, "SELECT *, 'it''s $HOME' FROM events LIMIT 10000", '10,000 rows as of')
  await tab.button('Next').click()
  await tab.sees('event 26')
  await tab.inspect(t, 'machine-sql')
  const line = (await page.locator('.command code').textContent()) ?? ''
  t.match(await shell(line), /event 10000 +it's \$HOME/, 'the command does the same')
}

export async function manyLines(t: Test, { tab, cluster, open }: Scene): Promise<void> {
  await open('machines?name=shop&tab=logs')
  const node = await cluster.leader()
  await tab.sees('out of stock')
  await tab.button('Pause').click()
  for (let round = 0; round < 50; round++)
    await post(node, 'shop/say', { text: `line ${round}.`, times: 100 })
  await until('the last line has reached the page', async () => {
    await post(node, 'shop/say', { text: 'the end' })
    return (await (await tab.page.waitForResponse(/machine-logs/)).text()).includes('the end')
  })
  t.equal(await tab.page.locator('.log li').count(), 1, 'a paused list stands still')
  await tab.button('Resume').click()
  await tab.sees('the end')
  await tab.inspect(t, 'machine-lines')
  await tab.button('Errors only').click()
  await tab.sees('out of stock')
  await tab.page.getByRole('searchbox').fill('absent')
  await tab.sees('No line matches')
}

export async function outages(t: Test, { tab, cluster, open }: Scene): Promise<void> {
  const { page } = tab
  const serving = await open('machines')
  const lastError = tab.row('shop').locator('[data-label="Last error"]')
  await tab.sees(/\d\d:\d\d/, lastError)
  const before = await lastError.innerText()
  await page.route('**/cluster/machines', route => route.fulfill({ status: 400, body: 'broken' }))
  await tab.sees('broken', page.getByRole('alert'))
  await tab.sees('/fsm/shop/')
  await page.unrouteAll()
  await page.getByText('broken').waitFor({ state: 'detached' })

  const leader = await cluster.leader()
  await kill(leader)
  await tab.sees(`${leader.id}: no response`, tab.row('shop'))
  t.equal(await lastError.innerText(), before)
  await tab.picture(t, 'machines-degraded')
  await tab.link('shop').click()
  await tab.link('Logs').click()
  await tab.sees(`New lines of ${leader.id} are missing`)
  await until('the next leader runs a command', async () => {
    return (await post(serving, 'shop/say', { text: 'after the failover' })).status < 300
  })
  await tab.sees('after the failover')
  await tab.link('Tables').click()
  await tab.link('orders').click()
  await tab.sees('order 25')
  await start(cluster.place, leader)
  await page.getByRole('main').getByRole('link', { name: 'State machines' }).click()
  await tab.sees('on 3 nodes', tab.row('shop'))
  t.equal(await lastError.innerText(), before, 'a restart does not take the last error back')
}

export async function tokens(t: Test, { tab, cluster, store }: Scene): Promise<void> {
  const { page } = tab
  const leader = await cluster.leader()
  const { secret: admin } = await store.request<CreatedToken>('POST', '/v1/cluster/acl/bootstrap')
  const agent = agentUrl(leader)
  const signIn = async (json: object): Promise<void> => {
    const { secret } = await store.request<CreatedToken>('POST', '/v1/cluster/acl/tokens', {
      json,
      headers: { 'X-Consul-Token': admin },
    })
    await page.goto(`${agent}/ui/`)
    await page.evaluate(`sessionStorage.setItem('raft-nginx token', '${secret}')`)
    await page.reload()
  }

  await signIn({ name: 'watcher', role: 'monitor' })
  await post(leader, 'shop/fail', { text: 'a secret' }, { 'X-Consul-Token': admin })
  await tab.link('State machines').click()
  await tab.link('shop').click()
  for (const text of ['shop.example', '1 waiting', /^Last error\d/]) await tab.sees(text)
  t.notMatch(await page.locator('main').innerText(), /a secret|later/)
  for (const part of ['Logs', 'Tables', 'SQL']) {
    await tab.link(part).click()
    await tab.sees('This token may not read logs and data')
  }

  await signIn({ name: 'pipeline', allow: ['deploy:shop'] })
  await tab.sees('/fsm/shop/')
  const views = page.getByRole('navigation', { name: 'Views' }).getByRole('link')
  t.strictSame(await views.allInnerTexts(), ['State machines'])
  t.equal(await tab.link('tally').count(), 0, 'it sees only its own state machine')
  await tab.link('shop').click()
  await tab.sees('{"text":"later"}')
  t.strictSame(await page.getByRole('alert').allInnerTexts(), [], 'no request is refused')
  await tab.inspect(t, 'machine-pipeline')
  await tab.link('Logs').click()
  await tab.sees('a secret')
  await tab.link('SQL').click()
  await runSql(tab, 'SELECT count(*) FROM orders', '1 row as of')
  await page.evaluate("location.hash = '#/machines?name=tally&tab=logs'")
  await tab.sees('No such state machine')
}
