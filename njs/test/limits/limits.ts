/** Rate limits on three gateways with 1, 4 and 2 workers. Rates are per day, so no result depends on the host's speed. */

import type { Test } from 'tap'
import type { RuleFields, RuleList } from '../../../agent/src/sites/model/rules/api-types.ts'
import { until } from '../../../scripts/lib/until.ts'
import type { AgentNode } from '../gateway/agent-cluster.ts'
import { freePort, Nginx } from '../gateway/mock-cluster.ts'
import { type Fleet, pasted, startSiteManager, type Visit } from '../rules/fleet.ts'

const PAGE = 'your-own-nginx.md'

export async function rateLimits(t: Test): Promise<void> {
  const backends = [await freePort(), await freePort(), await freePort()]
  const site = (port: number, at: number) =>
    `set_real_ip_from 127.0.0.1;
    server { listen 127.0.0.1:3000; return 200; }
    ${pasted(PAGE, 'Rules')}${pasted(PAGE, 'Several keys of one account')}`
      .replace(/listen (?:80|8080);/g, `listen 127.0.0.1:${port};`)
      .replace(/:(?:3000|9001);/g, `:${backends[at]};`)
  const limits = new Limits(await startSiteManager(t, { site }))
  await t.test('the command', t => command(t, limits))
  await t.test('visitors', t => visitors(t, limits))
  await t.test('conditions', t => conditions(t, limits))
  await t.test('counting', t => counting(t, limits))
  await t.test('dry run and hits', t => hits(t, limits))
  await t.test('reload, restart, cut off', t => failures(t, limits))
  t.strictSame(
    limits.fleet.nodes.flatMap(({ nginx }) => nginx.loggedErrors()),
    [],
  )
}

class Limits {
  readonly fleet: Fleet
  #gates = 0

  constructor(fleet: Fleet) {
    this.fleet = fleet
  }

  node(at: number): AgentNode {
    const node = this.fleet.nodes[at]
    if (node === undefined) throw new Error(`there is no gateway ${at}`)
    return node
  }

  /** By default one request a day to `/ID`. Resolves when all gateways have these limits, and all earlier rules. */
  async set(rules: Readonly<Record<string, RuleFields>>): Promise<void> {
    for (const [id, fields] of Object.entries(rules)) {
      await this.fleet.change({
        kind: 'limit',
        id,
        rule: { rate: '1/d', match: [`path:/${id}`], ...fields },
      })
    }
    const rule = { rate: '1/h', by: 'all', match: [`query:gate=${++this.#gates}`] }
    await this.fleet.change({ kind: 'limit', id: `gate${this.#gates}`, rule })
    await this.fleet.untilAll(`/?gate=${this.#gates}`, {}, ({ status }) => status === 429)
  }

  /** Asks without using the limit: the gate refuses the request, and the answer names the limit with the longest wait. */
  untilUsedUp(at: number, id: string, visit: Visit = {}): Promise<void> {
    return until(`gateway ${at} knows that ${id} is used up`, async () => {
      const { headers } = await this.fleet.get(at, `/${id}?gate=${this.#gates}`, visit)
      return String(headers.ratelimit).startsWith(`"${id}"`)
    })
  }

  /** Sends these requests at once. */
  async passed(count: number, at: number, path: string, visit: Visit = {}): Promise<number> {
    const pages = await Promise.all(
      Array.from({ length: count }, () => this.fleet.get(at, path, visit)),
    )
    return pages.filter(({ status }) => status === 200).length
  }

  async ask(at: number, path: string): Promise<string> {
    return (await fetch(`http://127.0.0.1:${this.node(at).httpPort}${path}`)).text()
  }

  async list(at: number, id: string): Promise<RuleList> {
    return JSON.parse(await this.ask(at, `/v1/rules?id=${id}`))
  }
}

async function command(t: Test, limits: Limits): Promise<void> {
  const cli = (line: string) => limits.fleet.cli(...line.split(' '))
  const set = 'limit set login --match path:/login --rate 10/d --by ip --burst 5'
  t.match(await cli(set), { code: 0 })
  await limits.set({})
  t.equal(await limits.passed(9, 0, '/login'), 6)
  const { status, headers } = await limits.fleet.get(0, '/login')
  const wait = Number(headers['retry-after'])
  t.equal(status, 429)
  t.ok(wait > 8_300 && wait <= 8_640, `Retry-After: ${wait}`)
  t.has(headers, { ratelimit: `"login";r=0;t=${wait}`, 'ratelimit-policy': '"login";q=10;w=86400' })
  t.match(await cli(set), { stdout: /unchanged/ })
  t.match(await cli('limit list'), { stdout: /10\/d by ip, burst 5, for path:\/login/ })
  await cli('limit remove login')
  await cli(set)
  await limits.set({})
  t.equal(await limits.passed(9, 0, '/login'), 6, 'a limit that was removed starts afresh')
  for (const [options, message] of [
    ['--rate 10/week', /rate.*such as 10\/m/],
    ['--rate 0/s', /rate/],
    ['--rate 200000/s', /at most 100000/],
    ['--rate 1/s --burst x', /whole number/],
    ['--rate 1/s --by header', /header:NAME/],
    ['--rate 1/s --match /login', /path:\/PATH/],
    ['--rate 1/s --match path:/a/../b', /must be a path without/],
  ] as const) {
    const { code, stderr } = await cli(`limit set bad ${options}`)
    t.not(code, 0)
    t.match(stderr, message)
  }
}

async function visitors(t: Test, limits: Limits): Promise<void> {
  const basic = (text: string) => `Authorization: Basic ${btoa(text)}`
  const long = 'é'.repeat(3_000)
  // a visitor, the same one again, and another
  const cases = [
    ['ip', 'X-Real-IP: 192.0.2.1', 'X-Real-IP: ::ffff:192.0.2.1', 'X-Real-IP: 192.0.2.2'],
    ['ip', 'X-Real-IP: 2001:db8::1', 'X-Real-IP: 2001:db8::2:0:0:2', 'X-Real-IP: 2001:db8:0:1::1'],
    ['key', 'X-Api-Key: one', 'Authorization: bearer  one', 'X-Api-Key: two'],
    ['key', 'X-Real-IP: 192.0.2.1', 'X-Real-IP: 192.0.2.1', 'X-Api-Key: 192.0.2.1'],
    ['account', 'X-Api-Key: k-7f3a', 'X-Api-Key: k-91bc', 'X-Api-Key: other'],
    ['account', basic('ann:1'), basic('ann:2'), basic('bob:1')],
    ['header:X-User', `X-User: ${long}1`, `x-user: ${long}1`, `X-User: ${long}2`],
    ['cookie:My-Id', 'Cookie: My-Id=1', 'Cookie: a=b; My-Id=1', 'Cookie: My-Id=2'],
    ['var:undefined', 'A: 1', 'A: 2', 'X-Real-IP: 192.0.2.1'],
  ] as const
  await limits.set(Object.fromEntries(cases.map(([by], at) => [`by${at}`, { by }])))
  const visit = (line: string) => ({
    host: 'api.example',
    headers: Object.fromEntries([line.split(': ')]),
  })
  for (const [at, [by, first, same, other]] of cases.entries()) {
    t.equal(await limits.passed(2, 0, `/by${at}`, visit(first)), 1, by)
    await limits.untilUsedUp(1, `by${at}`, visit(same))
    t.equal(await limits.passed(2, 1, `/by${at}`, visit(other)), 1, `${by}: another visitor`)
  }
}

async function conditions(t: Test, limits: Limits): Promise<void> {
  const shown = (...match: string[]) => ({ match, burst: 99, headers: true })
  await limits.set({
    path: shown('path:/a/b', 'path:/a/gr%C3%B6%C3%9Fe', 'path:/c/'),
    prefix: shown('path:/img*'),
    host: shown('host:One.Example', 'method:post'),
    below: shown('host:*.two.example', 'header:X-Plan=a=b'),
  })
  const cases: [string, Visit, string?][] = [
    ['/a/b?x', {}, 'path'],
    ['//x/../%61/b/c', {}, 'path'],
    ['/a/gr%c3%b6%c3%9fe', {}, 'path'],
    ['/c/%ff', {}, 'path'],
    ['/a/bc', {}],
    ['/imgs', {}, 'prefix'],
    ['/', { host: 'ONE.example:80', method: 'POST' }, 'host'],
    ['/', { host: 'one.example' }],
    ['/', { host: 'a.two.example', headers: { 'X-Plan': 'a=b' } }, 'below'],
    ['/', { host: 'atwo.example', headers: { 'X-Plan': 'a=b' } }],
    ['/', { host: 'a.two.example' }],
  ]
  for (const [path, visit, id] of cases) {
    const { headers } = await limits.fleet.get(0, path, visit)
    t.equal(String(headers.ratelimit).split('"')[1], id, `${path} ${JSON.stringify(visit)}`)
  }
  t.equal((await limits.fleet.get(0, '/img')).headers['ratelimit-remaining'], '98')
}

async function counting(t: Test, limits: Limits): Promise<void> {
  await limits.fleet.change({ kind: 'allow', id: '127.0.0.9', rule: {} })
  await limits.set({
    workers: { burst: 99 },
    sum: { burst: 29, by: 'all' },
    wide: { burst: 4 },
    within: { match: ['path:/wide/in'] },
    refill: { rate: '5/s' },
  })
  t.equal(await limits.passed(200, 1, '/workers'), 100, 'four workers share a bucket')
  t.strictSame(await Promise.all([0, 1, 2].map(at => limits.passed(10, at, '/sum'))), [10, 10, 10])
  for (const at of [0, 1, 2]) await limits.untilUsedUp(at, 'sum', { from: '127.0.0.2' })
  t.equal(await limits.passed(3, 0, '/sum', { from: '127.0.0.9' }), 3, 'the allow list')
  t.equal(await limits.passed(9, 0, '/wide/in'), 1)
  t.equal(await limits.passed(9, 0, '/wide'), 4, 'refused requests count for no other limit')
  for (const status of [429, 200, 429]) {
    await limits.fleet.untilAll('/refill', {}, page => page.status === status)
  }
}

async function hits(t: Test, limits: Limits): Promise<void> {
  await limits.fleet.change({ kind: 'deny', id: '127.0.7.0/24', rule: {} })
  await limits.set({ trial: { dryRun: true, headers: true } })
  t.equal((await limits.fleet.get(0, '/trial')).headers.ratelimit, undefined)
  t.equal(await limits.passed(3, 0, '/trial'), 3)
  t.equal(await limits.passed(3, 1, '/trial', { from: '127.0.0.2' }), 3)
  t.equal(await limits.passed(2, 0, '/', { from: '127.0.7.1' }), 0)
  for (const [id, count] of [
    ['trial', 5],
    ['127.0.7.0/24', 2],
  ] as const) {
    await until(
      `a third agent has the hits of ${id}`,
      async () => (await limits.list(2, id)).rules[0]?.hits === count,
    )
  }
  const metrics = await limits.ask(0, '/metrics')
  t.match(metrics, 'raft_nginx_rule_hits_total{kind="limit",rule="trial",dry_run="true"} 3\n')
  t.match(metrics, '{kind="deny",rule="127.0.7.0/24",dry_run="false"} 2\n')
}

async function failures(t: Test, limits: Limits): Promise<void> {
  const { nginx, prefix, port, agent } = limits.node(1)
  await limits.set({ kept: {}, later: {}, alone: { burst: 2 } })
  await limits.passed(1, 1, '/kept')
  await limits.untilUsedUp(0, 'kept')
  await nginx.reload()
  t.equal(await limits.passed(1, 1, '/kept'), 0, 'a reload keeps the counts')
  await nginx.stop()
  await limits.passed(1, 0, '/later')
  const restarted = await Nginx.start(prefix, port)
  t.teardown(() => restarted.stop())
  await limits.set({})
  for (const id of ['kept', 'later']) await limits.untilUsedUp(1, id)
  const untilScope = (scope: string) =>
    limits.fleet.untilAll('/kept', {}, ({ headers }) => headers['x-raft-limit-scope'] === scope)
  agent.kill('SIGSTOP')
  await untilScope('partial')
  t.equal(await limits.passed(9, 1, '/alone'), 3, 'it counts for itself')
  await until('the others name it', async () =>
    (await limits.list(0, 'alone')).silentMembers.includes('node1'),
  )
  t.match(await limits.ask(0, '/metrics'), /^raft_nginx_limit_silent_members [12]$/m)
  agent.kill('SIGCONT')
  await limits.untilUsedUp(0, 'alone')
  await untilScope('cluster')
}
