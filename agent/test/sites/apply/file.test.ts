// tier: rest

/** `apply --check`: files as people write and save them, and their mistakes. */
import { readFileSync } from 'node:fs'
import t from 'tap'
import { PACKAGE_ROOT } from '../../../src/lib/os/package-files.ts'
import { RULE_KINDS } from '../../../src/main/rule-kinds.ts'
import { assignOrders } from '../../../src/sites/apply/declared.ts'
import { readEntries } from '../../../src/sites/apply/file/entries.ts'
import { SCHEMA_FILE, schemaText } from '../../../src/sites/apply/file/json-schema.ts'
import { fileSections } from '../../../src/sites/apply/file/sections.ts'
import { run } from '../../cli/harness.ts'

const SECTIONS = fileSections(RULE_KINDS)

const check = (stdin: string | Buffer) => run(['apply', '-', '--check'], { stdin })

async function fieldsOf(text: string): Promise<object> {
  const { entries, mistakes } = await readEntries(text, SECTIONS)
  const named = entries.map(({ section, id, fields }) => [`${section.kind.name} ${id}`, fields])
  return mistakes.length > 0 ? mistakes : Object.fromEntries(named)
}

t.test('the published schema is current', async t => {
  const published = readFileSync(`${PACKAGE_ROOT}/${SCHEMA_FILE}`, 'utf8')
  t.ok(published === schemaText(RULE_KINDS), 'if not: npm run reference')
})

t.test("the manual's example is valid, however it is saved", async t => {
  const page = readFileSync(`${PACKAGE_ROOT}/agent/docs/topics/apply-undo-and-groups.md`, 'utf8')
  const [, text = ''] = /```yaml\n(.*?)```/s.exec(page) ?? []
  const saved = {
    plain: text,
    'Windows PowerShell': Buffer.from(`\ufeff${text.replaceAll('\n', '\r\n')}`, 'utf16le'),
    tabs: text.replace(/^(?: {2})+/gm, spaces => '\t'.repeat(spaces.length / 2)),
    'from a web page': `\ufeff${text.replace(/^ +/gm, spaces => '\u00a0'.repeat(spaces.length))}`,
  }
  for (const [name, stdin] of Object.entries(saved))
    t.match(await check(stdin), { code: 0, stdout: 'valid: 2 sites, 1 pool, 4 rules' }, name)
})

t.test('a value is read as its field demands', async t => {
  const text = `
x-base: &base {tls: off, compress: no, bodySize: 0}
sites:
  *.shop.example:
    <<: *base
    compress: on
    aliases: [*.shop.test, no]
    to: [[fd00::8]:80, 10.0.0.8:80*2]
    headers: {X-Version: 1.10, X-Agent: 007, X-Any: *, Server: }
---
sites:
  - name: B.example
    tls: false
    to: 3000
rules:
  maintenance: [*]
  redirect:
    - /a: /b
    - {from: /c, to: /d, status: "302"}
`
  t.same(await fieldsOf(text), {
    'site *.shop.example': {
      tls: 'off',
      compress: true,
      bodySize: '0',
      aliases: ['*.shop.test', 'no'],
      to: ['[fd00::8]:80', '10.0.0.8:80*2'],
      headers: { 'X-Version': '1.10', 'X-Agent': '007', 'X-Any': '*', Server: '' },
    },
    'site b.example': { tls: 'off', to: ['3000'] },
    'maintenance *': { retryAfter: 60, except: [] },
    'redirect /a': { to: '/b', status: 301 },
    'redirect /c': { to: '/d', status: 302 },
  })
  const json = '// ours\n{\n\t"rules": {"deny": ["192.0.2.1",]},\n  "$schema": "x"}'
  t.same(await fieldsOf(json), { 'deny 192.0.2.1': {} })
})

t.test('all mistakes are named at once, each with its line', async t => {
  const lines: readonly (readonly [line: string, says?: string])[] = [
    ['sites:'],
    ['  a.example:'],
    ['    upstream: 10.0.0.8:80', 'unknown field "upstream", did you mean to?'],
    ['    tls: interal', 'did you mean internal?'],
    ['    access:'],
    ['      allow:', 'access.allow has no value'],
    ['  b.example:'],
    ['    alias: c.example', 'did you mean aliases?'],
    ['    to:'],
    ['      - 10.0.0.8:80'],
    ['      - 10.0.0:80', 'to.1: "10.0.0:80" is not'],
    ['  B.example: 10.0.0.8:80', 'is given twice, also in line 7'],
    ['  g.example, www.g.example: 3000', 'must be one name'],
    ['  h.example: {to: 3000, paths: {/api: 3001}}', 'write "- path: /api"'],
    ['  i.example: {to: 3000, websockets: on}', 'works without any setting'],
    ['  f.example: {to: 10.0.0.8:80, redirect: https://n.example}', 'give only one target'],
    ['  d.example: {pool: elsewhere, aliases: e.example}', 'the site e.example has the name'],
    ['  e.example: 10.0.0.8:80', 'the site d.example has the name'],
    ['pools:'],
    ['  api: {servers: 10.0.0.8:80, check: {path: /, fall: 010}}', 'leading 0'],
    ['redirects: {}', 'write redirect: below rules:'],
    ['rules:'],
    ['  limits: {}', 'did you mean limit?'],
    ['  deny: [192.0.2.1, 192.0.2.1, 192.0.2.0/42]', '"192.0.2.0/42"'],
    ['  allow: [0.0.0.0/0]', 'covers every address'],
    ['  redirect:'],
    ['    /a: {status: 302}', 'to is missing'],
    ['    /b: {to: /c, to: /d}', 'to is given twice'],
    ['    /x: /y'],
    ['    /y: /x', '/y'],
    ['  header: !include more.yaml', 'the tag !include is not supported'],
  ]
  const { code, stderr } = await check(lines.map(([line]) => line).join('\n'))
  const named = stderr.trimEnd().split('\n').slice(1)
  const expected = lines.flatMap(([, says], at) => (says ? [[at + 1, says] as const] : []))
  t.equal(code, 1)
  t.equal(named.length, expected.length, stderr)
  for (const [line, says] of expected)
    t.match(
      named.find(each => each.startsWith(`standard input:${line}: `)),
      says,
    )
})

t.test('what is no such file is refused with its cause', async t => {
  const doubled = Array.from(
    { length: 30 },
    (_, at) => `x-${at + 1}: &a${at + 1} [*a${at}, *a${at}]`,
  )
  const cases = {
    '# nothing\n': 'has no sites, pools or rules',
    'sites:\n  a.example:\n\tto: x\n': ':3: this line is indented with a tab',
    '{"sites": {"a.example": ': ':1: invalid YAML or JSON',
    '[{"kind": "deny"}]': 'is for "rules import"',
    'sites: *all\n': 'no anchor &all',
    'x-a: &a [*a]\n': 'no anchor &a',
    'sites:\n  \x07': ':2: has the control character',
    [`x-0: &a0 1\n${doubled.join('\n')}`]: 'more than 2,000,000 values',
    [`x-a: ${'['.repeat(40)}${']'.repeat(40)}`]: 'nested more than 32',
  }
  for (const [text, says] of Object.entries(cases))
    t.match(await check(text), { code: 1, stderr: says }, says)
})

t.test('rules keep their places as far as the order of the file allows', async t => {
  const stored = new Map(
    Object.entries({ a: 10, b: 10, c: 30, other: 40 }).map(([id, order]) => [
      id,
      { id, rule: { order }, index: 1 },
    ]),
  )
  const orders = (ids: string) => [...assignOrders([...ids], stored, 100).values()]
  t.strictSame(orders('abc'), [10, 10, 30])
  t.strictSame(orders('xaybcz'), [9, 10, 11, 12, 30, 31])
  t.strictSame(orders('cab'), [10, 11, 30])
  t.strictSame(orders('xy'), [100, 101])
})

t.test('a field that is indented like an entry', async t => {
  const below = (line: string) => check(`sites:\n  a.example:\n    to: 10.0.0.8\n  ${line}\n`)
  const advice = 'is a field of a site, but is indented like a site of its own'
  for (const line of [
    'bodySize: 20m',
    'bodySize: large',
    'tls: off',
    'compress: no',
    'cache: 10m',
    'status: 302',
    'limits: [100/s]',
    'check: /health',
    'headers: {X-A: b}',
    'access: {allow: 10.0.0.0/8}',
  ]) {
    const stderr = new RegExp(`has 1 mistake.*\n.*:4: \\w+ ${advice}`)
    t.match(await below(line), { code: 1, stderr }, line)
  }
  for (const line of ['backup: 10.0.0.9', 'aliases: [www.a.example]'])
    t.match(await below(line), { code: 0, stderr: new RegExp(`line 4: \\w+ ${advice}`) }, line)
  for (const line of [
    'cache: 10.0.0.9:80',
    'status: 3000',
    'backup: {to: nas}',
    'headers: {to: a}',
  ])
    t.hasStrict(await below(line), { code: 0, stderr: '' }, line)
  t.match(await check('pools:\n  api:\n    servers: a:80\n  balance: sticky\n'), {
    code: 1,
    stderr: ':4: balance is a field of a pool',
  })
  for (const text of [
    'pools:\n  api: [10.0.0.8:80]\n  servers: [10.0.0.9:80]',
    'pools:\n  servers: [10.0.0.9:80]',
    'pools:\n  api: {servers: [10.0.0.8:80]}\n  servers: [10.0.0.9:80]',
    'rules:\n  limit:\n    login: 1/s\n    rate: 10/s',
    'sites:\n  cache: 10m',
  ])
    t.hasStrict(await check(text), { code: 0, stderr: '' }, text)
  t.match(await below('redirect: http://10.0.0.9'), { code: 0, stderr: advice })
  t.match(await below('  headers:\n      X-A: b\n      bodySize: 20m'), {
    code: 0,
    stderr: 'line 6: headers.bodySize is sent as a header',
  })
})

t.test('blocks and times', async t => {
  const text = `
sites:
  a.example:
    to: 10.0.0.8
    expires: 2999-03-01 12:00:00+00:00
    headers:
      Content-Security-Policy: >
        default-src 'self';
          img-src *
      Permissions-Policy: |
        camera=(),
        usb=()
    maintenance:
      page: |
        <pre>
        soon
rules:
  deny:
    192.0.2.1: {expires: 2999-03-01}
    192.0.2.2: {expires: 2999-03-01 9:30}
    192.0.2.3: {expires: 2999-03-01 09:30:15.5 -5}
`
  t.same(await fieldsOf(text), {
    'site a.example': {
      to: ['10.0.0.8'],
      expires: '2999-03-01T12:00:00+00:00',
      headers: {
        'Content-Security-Policy': "default-src 'self'; img-src *",
        'Permissions-Policy': 'camera=(), usb=()',
      },
      maintenance: { on: false, page: '<pre>\nsoon\n' },
    },
    'deny 192.0.2.1': { expires: '2999-03-01T00:00:00Z' },
    'deny 192.0.2.2': { expires: '2999-03-01T09:30:00Z' },
    'deny 192.0.2.3': { expires: '2999-03-01T09:30:15.5-05:00' },
  })
  for (const field of ['expires: 2999-02-30 12:00', 'expires: 01/02/2999', 'reason: "a\\nb"'])
    t.match(await check(`rules: {deny: {192.0.2.1: {${field}}}}`), { code: 1 }, field)
})

t.test("nginx's variables get a note", async t => {
  const site = (fields: string) => check(`sites: {a.example: {${fields}}}`)
  t.match(await site('redirect: "https://b.example$request_uri"'), {
    code: 0,
    stderr: /the redirect has the text \$request_uri.*do not support nginx variables; keepPath/,
  })
  t.hasStrict(await site('to: a, headers: {X-Price: $5 $hostel}'), { code: 0, stderr: '' })
})
