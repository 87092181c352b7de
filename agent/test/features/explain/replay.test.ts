/** What the leader says about the recent requests before it stores a change. */
import t from 'tap'
import { RuleSet } from '../../../src/changes/active/rule-set.ts'
import type { GuardContext, RuleDiff } from '../../../src/changes/guards/guard.ts'
import { kindNamed, parseRule, splitName } from '../../../src/changes/plan/validation.ts'
import { Replay } from '../../../src/features/explain/replay.ts'
import { replayGuard } from '../../../src/features/explain/replay-guard.ts'
import { forecastOf, unexpectedRefusals } from '../../../src/features/rollouts/forecast.ts'
import { ByPath } from '../../../src/features/traffic/by-path.ts'
import { RequestSample, STRATA_MAX } from '../../../src/features/traffic/request-sample.ts'
import { mergeUsage, usage, usageOf } from '../../../src/features/traffic/usage.ts'
import { RULE_KINDS } from '../../../src/main/rule-kinds.ts'
import { hashPassword } from '../../../src/model/sites/passwords.ts'
import { type Fields, line, START, talliesOf } from '../traffic/lines.ts'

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
  return usage.parse(usageOf(byPath, sample, [NAME], START + 60))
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
  const context = { owns: () => owns } as unknown as GuardContext
  const found = await (replayGuard(replay).check(changes, context) as Promise<[]>)
  return found.map(({ reason, message, remedy = '' }) =>
    `${reason} ${message} ${remedy.split(' ').at(-1)}`.trim(),
  )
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

t.test('a gateway of 1.3 contributes only lost names and paths', async t => {
  const older = [{ sites: USAGE.sites.map(({ sample: _, ...rest }) => rest) }]
  t.match(await findings(setUp(site({ aliases: [] }), {}, older)), [/DROPPED .* www.shop/])
  t.strictSame(await findings(setUp(path({ path: '/upload', methods: ['POST'] }), {}, older)), [])
  t.strictSame(await findings(setUp(site({ aliases: [] }), {}, [])), [], 'no gateway responds')
})

t.test(
  'a staged change needs to expect refusals that it does not ask for, and foreign paths stay hidden',
  async t => {
    const verdict = async (writes: Rules, expected: ('missing' | 'refusals')[]) => {
      const { replay, changes } = setUp(writes)
      const write = {
        writes: new Map(changes.map(({ kind, id, after }) => [`${kind}/${id}`, after])),
        before: (name: string) => (name === `site/${NAME}` ? SHOP : null),
      }
      return unexpectedRefusals(await forecastOf(replay, write), expected, write)
    }
    const methods = site({ methods: ['GET', 'POST'] })
    t.match(await verdict(methods, ['refusals']), /PUT \/cart.* add --stage-expect missing$/)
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
