// tier: rest

import { execFileSync } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { gzipSync } from 'node:zlib'
import t from 'tap'
import { RULE_KINDS } from '../../../src/main/rule-kinds.ts'
import { RuleSet } from '../../../src/sites/changes/active/rule-set.ts'
import { ChangePlan } from '../../../src/sites/changes/plan/change-plan.ts'
import { kindNamed, parseRule } from '../../../src/sites/changes/plan/validation.ts'
import type { RuleChange } from '../../../src/sites/model/rules/api-types.ts'
import { run } from '../../cli/harness.ts'
import { SAMPLES } from './pattern-samples.ts'

async function check(stdin: string | Buffer, options: readonly string[] = [], kind = 'redirect') {
  const { code, stdout, stderr } = await run(
    [kind, 'import', '-', '--check', '--json', ...options],
    { stdin },
  )
  const changes = code === 0 ? (JSON.parse(stdout) as RuleChange[]) : []
  const lines = changes.map(({ id, rule }) => {
    const { status, to, headers, ignoreCase, dropQuery } = rule ?? {}
    const words = [id, status, to, JSON.stringify(headers), ignoreCase && 'i', dropQuery && '-q']
    return words.filter(word => word !== undefined).join(' ')
  })
  return { code, rules: lines.join('\n'), said: code === 0 ? stderr : stdout + stderr }
}

t.test("each row keeps its tool's meaning, or is refused with its line", async t => {
  for (const [name, { file, options = [], rules, says = [] }] of Object.entries(SAMPLES)) {
    const read = await check(file, ['--skip-invalid', ...options])
    t.equal(read.rules, rules, name, { said: read.said })
    for (const words of says) t.match(read.said, words, name)
  }
})

t.test('files as people save them', async t => {
  for (const text of [
    '/a,/b#c,302',
    '# moved\n\n/a   /b#c 302\n',
    gzipSync('/a,/b#c,302'),
    'sep=;\n/a;/b#c;302;\n;;;\n',
    'Our redirects\n\nStatus Code\tNew URL\tOld URL\n302\t"/b#c"\t/a\n',
    Buffer.from('\ufeff"from";"to";"type";""\r\n"/a";"/b#c";"302.0";""\r\n', 'utf16le'),
  ])
    t.match(await check(text), { code: 0, rules: /^\/a 302 \/b#c$/ }, JSON.stringify(text))
  t.match((await check(gzipSync('/a,/b').subarray(0, -4))).said, /damaged or cut off/)
  t.match((await check('from,to\n/a,/b,c\n')).said, /line 2: .*double quotes/)
})

t.test('an unknown column refuses the file until it is named', async t => {
  const file = 'from,to,Valid in,to\n/a,/b,,\n/c,/d,de.example,/e'
  const refused = await check(file, ['--skip-invalid'])
  t.match(refused, {
    code: 1,
    said: /line 3: the column .{1,2}Valid in.*--ignore-column 'Valid in'/s,
  })
  t.equal((await check(file, ['--ignore-column', 'valid_in,4'])).rules, '/a 301 /b\n/c 301 /d')
  const sites = 'request_path,target_path,redirect_type,store_id\na,b,301,1\na,c,301,2'
  t.match((await check(sites)).said, /line 3: .*second site/)
  t.match((await check('[{"source":"/a","destination":"/b","locale":false}]')).said, /locale/)
})

t.test('only the values of an unknown column make it a reason to refuse the file', async t => {
  const withColumn = (pair: string) => {
    const [title, value] = pair.split(':')
    return check(`from,to,${title}\n/a,/b,${value}`)
  }
  for (const pair of [
    'language:de',
    'country:DE',
    'action:keep',
    'site:Main shop',
    'store:outlet',
    'expires_note:ask Ann in 2030',
    'start:campaign',
    'method:manual',
    'position:footer',
    'published:2024-01-31',
  ])
    t.match(
      await withColumn(pair),
      { code: 0, rules: /^\/a 301 \/b$/, said: /warning: .*ignored/ },
      pair,
    )
  for (const pair of [
    'site:shop.example',
    'expires:2030-01-31',
    'valid until:31 Jan 2030',
    'is_live:false',
    'match:prefix',
    'method:POST',
    'cookie:beta=1',
    'action:302',
  ])
    t.match(await withColumn(pair), { code: 1, said: /--ignore-column/ }, pair)
})

t.test('files of headers', async t => {
  const read = (file: string) => check(file, [], 'header')
  const file = 'path,header,value,host,enabled\n/a,X-A,1,shop.example,true\n/b,X-B,2,,false'
  t.equal((await read(file)).rules, 'shop.example/a {"X-A":"1"}')
  t.match((await read('from,name,value,action\n/a,X-A,1,review')).said, /warning: .*"action"/)
  t.match(await read('/a,X-A,$host'), {
    code: 0,
    said: /warning: line 1: .*\$host .* not replaced/,
  })
  t.match(await check('/a,X-A,$host', ['--strict'], 'header'), {
    code: 1,
    said: /line 1: .*\$host/,
  })
})

t.test(
  'placeholders are refused or warned of in new rules, and stored rules stay valid',
  async t => {
    const add = (to: string): string[] => {
      const plan = new ChangePlan(new RuleSet(RULE_KINDS), 0, 0)
      plan.add({ kind: 'redirect', id: '/x/*', rule: { to } })
      return plan.warnings
    }
    for (const found of [':splat', '%{HTTP_HOST}', '$host', '\\1', '*'])
      t.throws(() => add(`/a/${found}`), { message: `${found} in the target is not replaced` })
    for (const found of [':id', '{R:1}', '[name]', '%1', '*/b']) {
      t.match(add(`/a/${found}`), [`${found.replace('/b', '')} in the target is not replaced`])
    }
    for (const found of [':splat', ':id', '%{HTTP_HOST}', '$host', '[name]', '<front>'])
      t.throws(() => add(`https://${found}/a`), /not replaced|valid host name/)
    for (const to of [
      '/wiki/Special:Search',
      '/:w:/r',
      '/?f[a]=1&g[]=2',
      '/%C3%ABtre%20x',
      '/a#:~:text=b',
      'http://[::1]:8080/$1',
      '/%3Aid',
      '/?q=a*',
    ])
      t.strictSame(add(to), [], to)
    t.match(parseRule(kindNamed(RULE_KINDS, 'redirect'), '/a', { to: '/:splat' }), {
      to: '/:splat',
    })
    for (const command of ['redirect add /a/:id /b', 'header add /a/{id} X-A:1', 'purge /a/:id'])
      t.match(
        await run([...command.split(' '), '--strict']),
        { code: 1, stderr: /id}? in the pattern/ },
        command,
      )
    const listed = '[{"kind":"purge","id":"/a","rule":{},"disabled":true}]'
    t.match((await run(['rules', 'check', '-'], { stdin: listed })).stderr, /entry 1: .*"disabled"/)
  },
)

t.test('the bundled command loads its parser of YAML', async t => {
  const command = fileURLToPath(new URL('../../../dist/cli/raft-nginx.js', import.meta.url))
  const options = { input: '301:\n  ^/a$: /b', encoding: 'utf8', stdio: 'pipe' } as const
  const args = [command, 'redirect', 'import', '-', '--check']
  t.equal(execFileSync(process.execPath, args, options), 'valid rules: 1\n')
})
