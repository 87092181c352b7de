// tier: rest

import { pino } from 'pino'
import t from 'tap'
import { NETWORK_VARIABLES } from '../../../../src/lib/os/network-variables.ts'
import { urlFault } from '../../../../src/sites/status/webhook/api-types.ts'
import { deliver } from '../../../../src/sites/status/webhook/delivery.ts'
import { newsMessage, testMessage } from '../../../../src/sites/status/webhook/message.ts'
import { ATTEMPTS_MAX, Sender } from '../../../../src/sites/status/webhook/sender.ts'
import type { AlertName } from '../../../../src/types/alerts.ts'
import { ALERTS } from '../../../../src/types/alerts.ts'
import { type Given, listed, type Post, SECRET, startReceiver } from './fixtures.ts'

for (const name of NETWORK_VARIABLES) process.env[name] = ''

const TEST = testMessage('prod', 'gw1')

function jsonOf(problems: readonly Given[]): Post['json'] {
  const begun = listed(problems).filter(({ causedBy }) => causedBy === undefined)
  return JSON.parse(newsMessage('prod', { begun, ended: [] }).body)
}

t.test(
  'a message has the cause, the sites that it affects, the remedy, and what has ended',
  async t => {
    const [pool] = listed([
      { alert: 'RaftNginxPoolDown', pool: 'app', detail: 'pool app is dead', remedy: 'Start it' },
      { alert: 'RaftNginxSiteErrors', site: 'a.example', causedBy: 'RaftNginxPoolDown/app' },
    ])
    const nginx = { id: 'x', alert: 'RaftNginxNginxDown', node: 'gw2', name: '' } as const
    const ended = [{ ...nginx, since: 0, until: 90_000 }]
    const { body, headers } = newsMessage('prod', { begun: pool ? [pool] : [], ended })
    t.strictSame(JSON.parse(body).text.split('\n'), [
      `raft-nginx prod: ${ALERTS.RaftNginxPoolDown.title}`,
      '```',
      `PROBLEM: ${ALERTS.RaftNginxPoolDown.title}`,
      '- pool app is dead; this affects a.example',
      '  Start it',
      'ENDED after 1m30s: nginx is down on gw2',
      '```',
    ])
    t.equal(headers['X-Priority'], 'high')
  },
)

t.test('a withdrawal that leaves the list does not read like a recovery', async t => {
  const withdrawn = { id: 'x', alert: 'RaftNginxRolloutWithdrawn', node: null, name: '6' } as const
  const { body } = newsMessage('prod', { begun: [], ended: [{ ...withdrawn, since: 0, until: 1 }] })
  t.hasStrict(JSON.parse(body), {
    title: 'raft-nginx prod: A notice has expired',
    message: 'NO LONGER LISTED: rollout 6, which stays withdrawn',
    ended: [{ id: 'x' }],
  })
})

t.test('nothing is said twice', async t => {
  const full = { alert: 'RaftNginxDiskNearlyFull', detail: 'its disk is nearly full' } as const
  const { message } = jsonOf(['gw1', 'gw2'].map(node => ({ ...full, node, remedy: 'Make room' })))
  t.equal(
    message,
    'PROBLEM: Too little disk space on gw1, gw2\n- its disk is nearly full\n  Make room',
  )
  const differing = jsonOf([1, 2].map(at => ({ ...full, node: `gw${at}`, detail: `${at} % free` })))
  t.match(differing.message, '\n- gw1: 1 % free\n- gw2: 2 % free\n')
  t.equal(JSON.parse(testMessage('raft-nginx', 'gw1').body).title, 'raft-nginx: Test')
})

t.test("users' text notifies nobody, and makes no link", async t => {
  const detail =
    '```\n<!channel> @everyone &lt;!here&gt; <https://a.test|b> [c](http://d.test)\u202e'
  const { text, message } = jsonOf([{ alert: 'RaftNginxRolloutWithdrawn', detail, remedy: detail }])
  t.equal(
    message.split('\n')[1],
    "- ''' ‹!channel› ＠everyone ＆lt;!here＆gt; ‹https[:]//a.test|b› [c] (http[:]//d.test) ",
  )
  t.notMatch(text, /[<>@]/)
  t.equal(text.split('```').length, 3)
})

t.test('every message fits Discord and ntfy', async t => {
  const many = (alert: AlertName, count: number): Given[] =>
    Array.from({ length: count }, (_, at) => ({
      alert,
      node: `gateway-${at}`.padEnd(60, 'x'),
      site: `${at}.example`,
      detail: `${at} ${'界'.repeat(at === 0 ? 2_000 : 20)}`,
    }))
  const all = (Object.keys(ALERTS) as AlertName[]).flatMap(alert => many(alert, 30))
  for (const problems of [many('RaftNginxSiteErrors', 500), all]) {
    const json = jsonOf(problems)
    t.ok(json.text.length <= 2_000 && Buffer.byteLength(json.message) <= 4_096)
    t.ok(Buffer.byteLength(JSON.stringify(json)) <= 32 * 1024)
  }
  t.match(jsonOf(many('RaftNginxSiteErrors', 500)).message, /^- and 49\d more$/m)
  t.match(jsonOf(all).message, /^PROBLEM: No leader.*see "raft-nginx status"$/s)
})

t.test('a failure names its cause, and nothing of the URL', async t => {
  const receiver = await startReceiver(t)
  const url = new URL(receiver.url.replace('//', '//:tk_1@'))
  t.equal(await deliver(url, TEST), null)
  t.match(receiver.posts, [
    { target: `/hooks/${SECRET}`, headers: { authorization: `Basic ${btoa(':tk_1')}` } },
  ])
  const causeAt = async (status: number, timeoutMs = 30_000) => {
    receiver.status = status
    return (await deliver(url, TEST, { timeoutMs }))?.cause
  }
  t.equal(await causeAt(404), 'the response has the status 404: the webhook does not exist')
  t.match(await causeAt(302), 'redirects are not followed')
  t.equal(await causeAt(0, 100), 'no response in 0.1 s')
  receiver.status = 429
  t.equal((await deliver(url, TEST))?.retryAfterMs, 2_000)
  const overTls = await deliver(new URL(receiver.url.replace('http', 'https')), TEST)
  t.equal(overTls?.cause, 'the server does not speak TLS; try http://')
})

t.test('it goes through the proxy of the environment, unless NO_PROXY names the host', async t => {
  const [proxy, receiver] = await Promise.all([startReceiver(t), startReceiver(t)])
  const url = new URL(receiver.url)
  t.teardown(() => void Object.assign(process.env, { HTTP_PROXY: '', NO_PROXY: '' }))
  Object.assign(process.env, { HTTP_PROXY: proxy.origin.replace('//', '//user:hidden@') })
  t.equal(await deliver(url, TEST), null)
  t.equal(proxy.posts[0]?.target, receiver.url)
  proxy.status = 502
  t.equal(
    (await deliver(url, TEST))?.cause,
    `the response has the status 502 (through the proxy ${proxy.origin})`,
  )
  Object.assign(process.env, { HTTP_PROXY: proxy.origin.replace('http', 'socks5') })
  t.match((await deliver(url, TEST))?.cause, /^HTTP_PROXY is not of the form/)
  Object.assign(process.env, { NO_PROXY: '127.0.0.1' })
  t.equal(await deliver(url, TEST), null)
  t.equal(receiver.posts.length, 1)
})

t.test('attempts get rarer, and end', async t => {
  let second = 0
  const attempts: number[] = []
  const sender = new Sender({
    clock: { now: () => second * 1000 },
    logger: pino({ level: 'silent' }),
    async deliver() {
      attempts.push(second)
      return { cause: 'dead', retryAfterMs: attempts.length === 1 ? 20_000 : 0 }
    },
  })
  while (!(await sender.send(TEST, 15_000))) second += 5
  t.strictSame(attempts.slice(0, 9), [0, 20, 50, 110, 230, 470, 950, 1850, 2750])
  t.equal(attempts.length, ATTEMPTS_MAX)
  t.equal(sender.failure, 'dead')
})

t.test('a URL that cannot work is refused without being quoted', async t => {
  for (const [url, fault] of [
    [`hooks.example/${SECRET}`, 'must begin with https://'],
    [`ftp://hooks.example/${SECRET}`, 'must begin with https://'],
    [`https://hooks.example/${SECRET}\n`, 'no spaces'],
    [`https://a:%zz@hooks.example/${SECRET}`, 'percent-encode'],
    [`https://discord.com/api/webhooks/1/${SECRET}`, 'add /slack'],
    [`https://hooks.example/${SECRET.repeat(200)}`, 'longer than 2000'],
  ] as const) {
    t.match(urlFault(url), fault)
    t.notMatch(urlFault(url), SECRET)
  }
  t.equal(urlFault(`https://discord.com/api/webhooks/1/${SECRET}/slack`), null)
})
