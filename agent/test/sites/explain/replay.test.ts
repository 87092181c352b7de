// tier: rest

/** What the leader says about the recent requests before it stores a change. */
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import t from 'tap'
import { listen } from '../../../src/lib/os/sockets.ts'
import { RULE_KINDS } from '../../../src/main/rule-kinds.ts'
import { RuleSet } from '../../../src/sites/changes/active/rule-set.ts'
import type { GuardContext, RuleDiff } from '../../../src/sites/changes/guards/guard.ts'
import { kindNamed, parseRule, splitName } from '../../../src/sites/changes/plan/validation.ts'
import { Replay } from '../../../src/sites/explain/replay.ts'
import { replayGuard } from '../../../src/sites/explain/replay-guard.ts'
import { hashPassword } from '../../../src/sites/model/sites/passwords.ts'
import { forecastImpacts, unexpectedRefusals } from '../../../src/sites/stages/forecast.ts'
import { ByPath } from '../../../src/sites/traffic/by-path.ts'
import { RequestSample, STRATA_MAX } from '../../../src/sites/traffic/request-sample.ts'
import { RecentLines } from '../../../src/sites/traffic/requests/recent.ts'
import { buildOwnUsage, mergeUsage, usage } from '../../../src/sites/traffic/usage.ts'
import { type Fields, line, START, talliesOf } from '../traffic/lines.ts'

t.setTimeout(120_000)

const NAME = 'shop.example'
const API = { path: '/api', pool: 'api', strip: true }
const SHOP = { aliases: ['www.shop.example', 'old.shop.example'], pool: 'web', paths: [API] }
const USERS = { users: { ann: hashPassword('secret', '$apr1$12345678$') } }

type Rules = Record<string, object | null>

/** One gateway has served these 1,002 requests. */
function gatewayUsage() {
  const clock = { wallMs: () => 1000 * (START + 60) }
  const byPath = new ByPath(clock)
  const sample = new RequestSample(clock)
  for (let second = 0; second < 50; second++) {
    const times = (count: number, fields: Fields) => Array<Fields>(count).fill(fields)
    const requests = [
      ...times(8, {}),
      ...times(2, { request: `www.${NAME} GET` }),
      ...times(4, { path: `/product/${second}` }),
      ...times(2, { path: '/api/items', address: '10.0.0.7' }),
      ...times(2, { path: '/cart' }),
      { path: '/cart', request: `${NAME} PUT` },
      { path: '/upload', request: `${NAME} POST`, bytesIn: '200400' },
      ...times(second < 2 ? 1 : 0, { request: `old.${NAME} GET` }),
      ...times(5, { path: '/wp-login.php', status: '404' }),
    ]
    const lines = requests.map(own =>
      line({ site: NAME, request: `${NAME} GET`, ...own }, START + second),
    )
    for (const tally of talliesOf(lines)) for (const each of [byPath, sample]) each.add(tally)
  }
  return usage.parse(
    buildOwnUsage({ byPath, sample, recent: { of: () => [] } }, [NAME], START + 60),
  )
}

const USAGE = gatewayUsage()

function setUp(writes: Rules, stored: Rules = {}, usages = [USAGE, USAGE]) {
  const rules = new RuleSet(RULE_KINDS)
  for (const [name, rule] of Object.entries({ [`site/${NAME}`]: SHOP, ...stored }))
    rules.put(name, { index: 1, json: () => rule as object })
  t.strictSame([...rules.faults.values()], [])
  const changes = Object.entries(writes).map(([name, rule]): RuleDiff => {
    const [kind, id] = splitName(name)
    const own = kindNamed(RULE_KINDS, kind)
    const before = rules.stored(own).get(id)?.rule ?? null
    return { kind, id, before, after: rule && parseRule(own, id, rule) }
  })
  const replay = new Replay({
    book: { kinds: RULE_KINDS, all: kind => rules.all(kind), groups: null as never },
    traffic: { usage: async sites => mergeUsage(usages, sites).sites },
    clock: { now: () => 0 },
    logger: { warn: (fields: object) => t.fail('the replay has failed', fields) },
  })
  return { replay, changes }
}

async function findings({ replay, changes }: ReturnType<typeof setUp>, owns = true) {
  const context = { owns: () => owns, wants: () => true } as unknown as GuardContext
  const found = await (replayGuard(replay).check(changes, context) as Promise<[]>)
  return found.map(({ reason, message, remedy = '' }) =>
    `${reason} ${message} ${/--stage-expect (\w+)/.exec(remedy)?.[1] ?? ''}`.trim(),
  )
}

async function verdict(writes: Rules, expected: string[], usages = [USAGE, USAGE], stored = {}) {
  const { replay, changes } = setUp(writes, stored, usages)
  const write = {
    writes: new Map(changes.map(({ kind, id, after }) => [`${kind}/${id}`, after])),
    before: (name: string) => ({ ...site({}), ...stored })[name] ?? null,
  }
  return unexpectedRefusals(await forecastImpacts(replay, write), expected as never, write)
}

const site = (fields: object): Rules => ({ [`site/${NAME}`]: { ...SHOP, ...fields } })
const path = (fields: object): Rules => site({ paths: [API, fields] })

t.test('a change that gives requests another outcome is named', async t => {
  t.strictSame(await findings(setUp(site({ methods: ['GET', 'POST'] }))), [
    "TRAFFIC_AFFECTED shop.example: PUT /cart, 5 % of the last hour's requests (about 100), would get 405 missing",
  ])
  const cases: readonly (readonly [Rules, RegExp, stored?: Rules])[] = [
    [site({ bodySize: '100k' }), /AFFECTED .* POST \/upload, 5 %.* 413 missing$/],
    [path({ path: '/cart', access: USERS }), /GET \/cart, PUT \/cart, 15 %.* 401$/],
    [site({ access: { allow: ['192.0.2.0/24'] } }), /: GET \/api\/items, 10 %.* 403$/],
    [
      path({ path: '/cart', access: { service: { url: 'http://192.0.2.9/auth' } } }),
      /access service$/,
    ],
    [site({ maintenance: { on: true, except: ['/api'] } }), /90 %.* 503 for maintenance$/],
    [{ [`maintenance/${NAME}`]: {} }, /AFFECTED .* 503 for maintenance$/],
    [
      { [`redirect/${NAME}/product/*`]: { to: '/products/$1' } },
      /GET \/product\/\*, 20 %.* redirected with 30\d, such as \/product\/(\d+) to https:\/\/shop.example\/products\/\1$/,
    ],
    [path({ path: '/cart', redirect: 'https://cart.example' }), /15 %.* redirected with 301/],
    [path({ path: '/cart', internal: true }), /DROPPED .* 404 missing$/],
    [path({ path: '/cart', respond: { status: 410 } }), /DROPPED .* 410 missing$/],
    [
      site({ paths: [{ ...API, path: '/apii' }] }),
      /DROPPED .*items.* pool web instead of the pool api/,
    ],
    [site({ paths: [{ path: '/api', pool: 'api' }] }), /AFFECTED .* without the prefix \/api$/],
    [site({ aliases: ['new.shop.example'] }), /DROPPED .*: www.shop.example, old.* no site rate$/],
    [site({ aliases: [] }), /DROPPED .*: www.shop.example, old.* no site$/],
    [site({ pool: undefined }), /DROPPED .* 90 %.* 404$/],
    [path({ path: '/cart', respond: { status: 403 } }), / 403 refusals$/],
    [site({ tls: 'off' }), /DROPPED .* 100 %.* HTTPS$/],
    [site({ off: true }), /DROPPED .* 100 %.* no site$/],
    [{ [`site/${NAME}`]: null }, /DROPPED .* 100 %.* no site$/],
    [
      site({ access: USERS, paths: [API, { path: '/cart', respond: { status: 410 } }] }),
      /15 %.* 410 missing$/,
      site({ access: USERS }),
    ],
  ]
  for (const [writes, expected, stored] of cases) {
    const found = await findings(setUp(writes, stored))
    t.match(found.length === 1 ? found[0] : found.join('\n'), expected, JSON.stringify(writes))
    t.equal(found.length, 1)
  }
})

t.test('other changes get no finding', async t => {
  const cases: readonly (readonly [Rules, stored?: Rules])[] = [
    [site({ methods: ['GET', 'POST', 'PUT'], bodySize: '1m' })],
    [site({ pool: 'next' })],
    [site({ aliases: ['www.shop.example'] })],
    [site({ aliases: ['*.shop.example'] })],
    [{ ...site({ aliases: [] }), 'site/www.shop.example': { pool: 'web' } }],
    [site({ access: { allow: ['192.0.2.0/24', '10.0.0.0/8'] } })],
    [path({ path: '/wp-login.php', access: USERS })],
    [site({ access: USERS, timeout: '9s' }), site({ access: USERS })],
    [{ [`redirect/${NAME}/product/*`]: { to: '/products/$1', dryRun: true } }],
    [{ [`maintenance/${NAME}`]: {} }, { 'allow/192.0.2.0/24': {}, 'allow/10.0.0.0/8': {} }],
  ]
  for (const [writes, stored] of cases)
    t.strictSame(await findings(setUp(writes, stored)), [], JSON.stringify(writes))
})

t.test('there are no findings without usage', async t => {
  t.strictSame(await findings(setUp(site({ aliases: [] }), {}, [])), [], 'no gateway responds')
})

t.test(
  'a staged change needs to expect refusals that it does not ask for, and foreign paths stay hidden',
  async t => {
    const methods = site({ methods: ['GET', 'POST'] })
    t.match(
      await verdict(methods, ['refusals']),
      /PUT \/cart.* add --stage-expect missing .*every 4xx/,
    )
    t.equal(await verdict(methods, ['missing']), null)
    t.equal(await verdict(path({ path: '/cart', redirect: '/basket' }), []), null)
    t.match(await verdict(site({ aliases: ['new.shop.example'] }), []), /--stage-expect rate$/)
    const intended = [
      site({ access: USERS }),
      site({ aliases: [] }),
      site({ off: true }),
      { 'maintenance/*': {} },
    ]
    for (const writes of intended) t.equal(await verdict(writes, []), null, JSON.stringify(writes))
    t.strictSame(await findings(setUp({ 'maintenance/*': {} }), false), [])
  },
)

/** Three gateways each get one request a second for 90 s. By default, 20 visitors take turns. */
function fleetUsages(addressOf = (turn: number) => `10.0.0.${100 + (turn % 20)}`) {
  return [0, 1, 2].map(gateway => {
    const clock = { wallMs: () => 1000 * (START + 90), now: () => 0 }
    const sources = {
      byPath: new ByPath(clock),
      sample: new RequestSample(clock),
      recent: new RecentLines(clock),
    }
    for (let second = 0; second < 90; second++) {
      const fields = {
        site: NAME,
        request: `${NAME} GET`,
        address: addressOf(3 * second + gateway),
      }
      for (const tally of talliesOf([line(fields, START + second)]))
        for (const each of Object.values(sources)) each.add(tally)
    }
    return usage.parse(buildOwnUsage(sources, [NAME], START + 89))
  })
}

t.test('limits and bans are evaluated against the latest requests of all gateways', async t => {
  const usages = fleetUsages()
  const limited = (limit: object) => site({ limits: [limit] })
  const tight = limited({ rate: '100/h', burst: 5 })
  t.strictSame(await findings(setUp(tight, {}, usages)), [
    'TRAFFIC_AFFECTED shop.example: GET /, 41 % of the latest requests (110 in 90 s), would get 429 from the limit of 100/h refusals',
  ])
  const ban = { 'deny/10.0.0.100/30': {} }
  const withdrawn: readonly (readonly [Rules, RegExp])[] = [
    [tight, /429/],
    [{ 'limit/all': { rate: '1/s', by: 'all' } }, /^67 % of a site's latest requests .* 429/],
    [ban, /^21 % of a site's latest requests would get 403 from the ban/],
    [site({ access: { allow: ['192.0.2.0/24'] } }), /100 %.* 403/],
    [site({ maintenance: { on: true } }), /100 %.* 503/],
  ]
  for (const [writes, text] of withdrawn) {
    t.match(await verdict(writes, [], usages), text)
    t.equal(await verdict(writes, ['refusals'], usages), null)
  }
  const passing: readonly (readonly [Rules, stored?: Rules])[] = [
    [limited({ rate: '10/m' })],
    [limited({ rate: '1/h', path: '/login' })],
    [limited({ rate: '1/h', by: 'header:X-Api-Key' })],
    [{ 'limit/all': { rate: '1/h', dryRun: true } }],
    [tight, { 'allow/10.0.0.0/8': {} }],
    [site({ limits: [{ rate: '1/h' }], timeout: '9s' }), limited({ rate: '1/h' })],
    [{ 'deny/10.0.0.100': {} }],
    [{ 'deny/10.0.0.100/30': { dryRun: true } }],
    [site({ access: USERS })],
  ]
  for (const [writes, stored] of passing)
    t.equal(await verdict(writes, [], usages, stored), null, JSON.stringify(writes))
  const gone = fleetUsages(turn => (turn < 150 ? '10.0.0.100' : '192.0.2.1'))
  t.equal(await verdict(ban, [], gone), null, 'the banned visitor has left')
  const { replay, changes } = setUp(ban)
  t.notOk(changes.some(replayGuard(replay).concerns), 'the write of a ban waits for no replay')
})

t.test('a staged change to TLS is withdrawn if no backend speaks it', async t => {
  const server = createServer()
  await listen(server, { host: '127.0.0.1', port: 0 })
  t.teardown(() => void server.close())
  const servers = [{ address: `127.0.0.1:${(server.address() as AddressInfo).port}` }]
  const own = { [`pool/${NAME}`]: { site: NAME, servers } }
  const writes = { ...site({ pool: NAME, protocol: 'https' }), ...own }
  t.match(await verdict(writes, []), /\d+ %.* 502, because the backends do not speak TLS.* errors$/)
  t.equal(await verdict(writes, ['errors']), null)
  server.close()
  t.equal(await verdict(writes, []), null, 'the stages judge a backend that does not respond')
})

t.test('the sample is bounded whatever visitors request, and forgets after an hour', async t => {
  let now = START
  const sample = new RequestSample({ wallMs: () => 1000 * now })
  const word = (number: number) => `${number}`.replace(/\d/g, digit => 'abcdefghij'[+digit] ?? '')
  for (let at = 0; at < 3_000; at++) {
    const lines = Array.from({ length: 10 }, (_, index) =>
      line({ site: `s${at % 30}`, path: `/${word(at)}/${word(index)}` }),
    )
    for (const tally of talliesOf(lines)) sample.add(tally)
  }
  t.ok(sample.strata <= STRATA_MAX)
  t.equal(sample.of('s0', 20).length, 20)
  now += 4_000
  t.strictSame(sample.of('s0', 20), [])
})
