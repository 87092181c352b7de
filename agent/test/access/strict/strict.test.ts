// tier: rest

/** What release 1.1.0 handled correctly gives a warning, and is refused in strict mode only. With a real agent. */
import t from 'tap'
import { run, speaker } from '../../cli/harness.ts'
import { realAgent } from '../../server/http/real-agent.ts'

t.setTimeout(300_000)
const { base } = await realAgent(t)
/** `''` stands for an empty argument. */
const cli = (line: string, stdin = '') =>
  run(['-e', base, ...line.split(' ').map(word => word.replace("''", ''))], { stdin })
const ids = async (kind: string): Promise<string[]> =>
  JSON.parse((await cli(`--json ${kind} list`)).stdout).map(({ id }: { id: string }) => id)

async function post(path: string, body: object): Promise<{ status: number; text: string }> {
  const response = await fetch(base + path, { method: 'POST', body: JSON.stringify(body) })
  return { status: response.status, text: await response.text() }
}

const NOTED = JSON.stringify([{ kind: 'deny', id: '203.0.113.9', rule: {}, comment: 'scan' }])

/** A command, its input, its warning, and the flag of 1.2.0 that accepts it. */
const WARNINGS: readonly (readonly [string, string, string, string?])[] = [
  ['redirect set ~^/a(/\\w+/?)+$ /new', '', 'slower matcher'],
  ['header set ~^/(\\w|\\d)+$ X-A:1', '', 'slower matcher'],
  ['purge ~^/(a|a)*$', '', 'slower matcher'],
  ['redirect set /history https://archive.example/web/*/shop', '', '* in the target'],
  ['redirect set /odata/$metadata /new', '', '$metadata in the pattern'],
  [
    'redirect import -',
    '/b,/find/[red]',
    'line 1: redirect "/b": [red]',
    '--skip-invalid --allow-empty',
  ],
  ['redirect import -', 'from,to,campaign\n/c,/d,autumn', '"campaign"', '--ignore-column campaign'],
  ['redirect import -', 'from,to,type\n/e,/f,seasonal', '"seasonal"', '--ignore-column type'],
  ['redirect import -', 'from,to,match score\n/q,/r,0.93', '"match score"'],
  ['redirect import -', 'from,to,match\n/s,/t,exact', '"match"'],
  ['redirect import -', 'from,to,agent\n/u,/v,ann', '"agent"'],
  ['redirect import -', '/g,/h,301,2024-01-31', 'read as a comment'],
  ['redirect import -', 'from,to,country\n/de,/b,DE', '"country"', '--ignore-column country'],
  ['redirect import -', 'from,to,User-Agent\n/phone,/b,iPhone', '"User-Agent"'],
  ['header import -', '/i,X-Shape,{round}', '{round}'],
  [
    'deny import -',
    'ip,approved_by\n203.0.113.1,ann',
    '"approved_by"',
    '--ignore-column approved_by',
  ],
  ['deny import -', 'ip,status\n203.0.113.2,confirmed', '"confirmed"', '--ignore-column status'],
  ['deny import -', '203.0.113.4 30 failed logins', 'read as a comment'],
  ['rules import -', NOTED, '"comment" is ignored'],
  ["purge shop.example --tag ''", '', '--tag is empty'],
  ["rules list ''", '', '<kind> is empty'],
  ["pool list ''", '', '<pool> is empty'],
]

t.test('a likely mistake warns, and is refused with --strict unless its flag is given', async t => {
  for (const [line, stdin, text, flag] of WARNINGS) {
    t.match(await cli(`${line} --strict`, stdin), { code: 1, stdout: /^$/, stderr: text }, line)
    if (flag) t.match(await cli(`${line} --strict --preview ${flag}`, stdin), { code: 0 }, flag)
    const { code, stderr } = await cli(line, stdin)
    const warnings = stderr.split('\n').filter(each => each.includes(text))
    t.match(
      { code, warnings, count: warnings.length },
      { code: 0, warnings: [/^warning: /], count: 1 },
    )
  }
  t.strictSame(await ids('deny'), ['203.0.113.1', '203.0.113.2', '203.0.113.4', '203.0.113.9'])
})

t.test('a loss is refused in any mode, unless its flag is given', async t => {
  for (const [line, stdin, stderr, flag] of [
    ['deny import -', '10.251.0.0/16 # guests', 'private addresses', '--allow-internal'],
    ['allow import -', '128.0.0.0/1', '50 % of all IPv4', '--everyone'],
    ["maintenance on api.example --except ''", '', '--except is empty', '--yes'],
    ["redirect set /j /k --host ''", '', '--host is empty', '--force'],
  ] as const) {
    t.match(await cli(`${line} --no-strict`, stdin), { code: 1, stdout: /^$/, stderr }, line)
    t.match(await cli(`${line} --preview`, stdin), { code: 0, stderr }, line)
    t.match(await cli(`${line} --strict ${flag}`, stdin), { code: 0 }, flag)
  }
})

t.test('what is no mistake passes in strict mode', async t => {
  await cli('pool set shop 127.0.0.1:1')
  await cli('pool set next 127.0.0.1:2')
  await cli('canary set shop --to next --percent 1 --header X-Canary')
  t.match(await cli("canary set shop --header '' --strict"), { code: 0, stdout: /header.* → none/ })
  t.match(await cli('deny import - --strict', '203.0.113.6 17 failed logins'), { code: 0 })
  t.match(await cli('deny import - --strict', '203.0.113.7,17\n203.0.113.8,30\n203.0.113.11,5'), {
    code: 0,
  })
  t.strictSame(
    (await ids('deny')).filter(id => id.includes('/')),
    ['10.251.0.0/16'],
  )
})

t.test('what 1.1.0 misread is refused in any mode', async t => {
  for (const [line, stdin, stderr] of [
    ['redirect set /docs/* /new/:splat', '', ':splat in the target'],
    ['redirect set /docs/* /new/*', '', '* in the target'],
    ['redirect set /blog/:slug /news/:slug', '', ':slug in the target'],
    ['redirect import -', 'from,to,visible\n/a,/b,disabled', '"visible"'],
    ['redirect import -', 'from,to,http\n/a,/b,302', '"http"'],
    ['redirect import -', 'from,to,match\n/a,/b,exact\n/c,/d,prefix', '"match"'],
    ['header import - --name X-A', '/a $host;', '$host'],
    ['deny import -', '198.51.100.0 24', 'prefix length or a count'],
    ['deny import -', 'ip,mask_size\n198.51.100.0,24', '"mask_size"'],
  ] as const)
    t.match(await cli(`${line} --no-strict`, stdin), { code: 1, stderr }, `${line} ${stdin}`)
})

t.test('a command for a URL leaves the rule without a scheme alone', async t => {
  const url = 'https://shop.example/full'
  await cli('redirect set shop.example/full /target')
  await cli(`redirect set ${url} /secure`)
  t.match(await cli(`redirect remove ${url} --strict`), { code: 0, stdout: `redirect ${url}` })
  for (const command of ['redirect remove', 'rules off redirect', 'rules count-only redirect'])
    t.match(await cli(`${command} ${url}`), { code: 1 }, command)
  t.match((await cli('redirect show shop.example/full')).stdout, /^mode +on$/m)
  t.match(await cli('redirect remove shop.example/full'), { code: 0 })
  t.notOk((await ids('redirect')).includes('shop.example/full'))
})

t.test("--json and the API get the warnings, and obey the cluster's setting", async t => {
  const changes = (id: string) => ({ changes: [{ kind: 'redirect', id, rule: { to: '/w/*/x' } }] })
  const { stdout, stderr } = await cli('--json redirect set /l /w/*/x')
  t.match(JSON.parse(stdout), { written: 1, warnings: [/^redirect "\/l": \* in the target/] })
  t.equal(stderr, '')
  const warned = { status: 200, text: '"warnings":["redirect' }
  const refused = { status: 400, text: /BAD_RULE/ }
  t.match(await post('/v1/rules', changes('/m')), warned)
  t.match(await post('/v1/rules?strict=true', changes('/n')), refused)
  t.match(await post('/v1/rules?strict=yes', changes('/n')), { status: 400, text: 'true or false' })

  t.match(await cli('strict set on'), { code: 0, stdout: 'switched strict mode on' })
  t.match(await cli('strict show'), { stdout: 'strict mode is on' })
  t.match(await cli('log'), { stdout: 'switched strict mode on' })
  t.match(await cli('redirect set /n /w/*/x'), { code: 1, stderr: '--no-strict' })
  t.match(await post('/v1/rules', changes('/n')), refused)
  t.match(await post('/ui/api/v1/rules/preview', changes('/n')), refused)
  const part = { id: 'a1b2c3d4', part: 0, isLast: true, ...changes('/n') }
  t.match(await post('/v1/rules/imports', part), refused)
  t.match(await post('/v1/rules?strict=false', changes('/n')), warned)
  t.match(await cli('redirect set /o /w/*/x --no-strict'), { code: 0, stderr: 'warning: ' })
  for (const line of ['rules off redirect /o', 'rules on redirect /o', 'redirect set /o /w/*/x'])
    t.match(await cli(line), { code: 0 }, 'a stored warning blocks no write')
  t.match(await cli('strict set off'), { code: 0 })
  t.match(await post('/v1/rules', changes('/p')), warned)
})

t.test('rules check fails in any mode if requests get around rules', async t => {
  const check = async (topic: string, counts: object, ...flags: string[]): Promise<number> => {
    const findings = [{ topic, file: 'site.conf', line: 2, problem: 'wrong', remedy: 'correct it' }]
    const nginx = { state: 'current', detail: '' }
    const { name } = await speaker(t, ({ line }, answer) => {
      if (line.includes('/findings')) return answer(200, JSON.stringify({ findings, lack: '' }))
      if (line.startsWith('GET /v1/strict')) return answer(200, '{"strict":false}')
      if (line.includes('/gateways')) return answer(200, '{"node":"n0","index":1,"gateways":[]}')
      if (!line.startsWith('GET /v1/rules?')) return answer(404, 'not found')
      return answer(200, JSON.stringify({ rules: [], total: 0, counts, faults: [], nginx }))
    })
    const { code, stderr } = await run(['-e', name, 'rules', 'check', ...flags])
    t.match(stderr, 'site.conf:2: wrong')
    return code
  }
  t.equal(await check('placement', {}), 1)
  t.equal(await check('proxy', { proxy: 1 }), 1)
  for (const topic of ['proxy', 'pool', 'traffic'])
    t.strictSame([await check(topic, {}), await check(topic, {}, '--strict')], [0, 1], topic)
})

t.test("a client's token limits an operator, also without strict mode", async t => {
  const { secret } = JSON.parse((await cli('--json acl add --rule shop/=write')).stdout)
  const ban = `--token ${secret} deny add 203.0.113.77`
  t.match(await cli(ban), { code: 1, stderr: 'role admin' })
})
