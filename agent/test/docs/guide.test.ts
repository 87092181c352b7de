/** The form of the guide and the README. guide-demo.process.ts and guide-hosts.process.ts run their commands. */

import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { ROOT } from '../../../scripts/lib/layout.ts'
import { commandsIn, readPage } from './page-commands.ts'
import { differenceOf, GUIDE } from './reader.ts'

const NAMES = Object.keys(GUIDE)
const read = (name: string): string => readPage(`agent/docs/guide/${name}`)

t.test('a test runs every page, and each page leads to the next', async t => {
  const files = readdirSync(join(ROOT, 'agent/docs/guide'))
  t.strictSame(files.filter(name => !name.includes('.zh-CN')).sort(), [...NAMES].sort())
  const next = NAMES.map(name => /^Next: \[.*?\]\((.*?)\)/m.exec(read(name))?.[1])
  t.strictSame(next, [...NAMES.slice(1), undefined])
})

t.test('the README stays short, and the pages of the guide begin with commands', async t => {
  const lines = readPage('README.md').trimEnd().split('\n').length
  t.ok(lines <= 120, `${lines} lines`)
  for (const name of NAMES) t.match(read(name), /^(?:.*\n){1,10}```sh\n/, name)
})

t.test('each block can be pasted', async t => {
  const manual = readdirSync(join(ROOT, 'agent/docs'), { recursive: true, encoding: 'utf8' })
    .filter(name => name.endsWith('.md'))
    .map(name => `agent/docs/${name}`)
  const all = ['README.md', 'README.zh-CN.md', ...manual]
  const pagesWith = (pattern: RegExp) => all.filter(page => pattern.test(readPage(page)))
  t.strictSame(pagesWith(/^\$ /m), [], 'no prompts')
  t.strictSame(pagesWith(/^\.\/scripts\/run.*\n(?!```)/m), [], 'nothing follows what never returns')
  t.strictSame(pagesWith(/^(?:.*&& )?npx raft-nginx/m), [], 'npx takes seconds to start')
})

t.test("the README's commands for hosts are those of the guide, which a test runs", async t => {
  const onHosts = (page: string) =>
    commandsIn(page)
      .filter(({ comment }) => comment.startsWith('on '))
      .map(({ text }) => text)
  const [install, init, joining] = onHosts(read('install-on-three-hosts.md'))
  const token = commandsIn(read('install-on-three-hosts.md')).find(({ text }) =>
    text.includes('acl add'),
  )?.text
  t.strictSame(onHosts(readPage('README.md')), [install, init, token])
  t.match(readPage('README.md'), `\`${joining}\``)
})

t.test('commands are read with their comments and their output', async t => {
  const page = [
    "```sh\n# on each host\ncat > a <<'END'\nb\n\nEND\nls \\\n  -l\npwd   # on gw1\n```",
    '```sh\necho 1\n# => 1\ntrue\n```',
    '```yaml\na: b\n```',
  ]
  t.strictSame(commandsIn(page.join('\n\n')), [
    { text: "cat > a <<'END'\nb\n\nEND", comment: 'on each host', shown: [] },
    { text: 'ls \\\n  -l', comment: 'on each host', shown: [] },
    { text: 'pwd', comment: 'on gw1', shown: [] },
    { text: 'echo 1', comment: '', shown: ['1'] },
    { text: 'true', comment: '', shown: [] },
  ])
})

t.test('a result that differs from the page is detected', async t => {
  const compare = (shown: string[], output: string, isSuccess = true) =>
    differenceOf({ text: 'curl', comment: '', shown }, { output, isSuccess })
  t.equal(compare(['on gw…', '429'], 'on  gw2\r\n200\n429\n'), null)
  t.equal(compare(['429'], '200\n4290\n'), 'it has not printed: 429')
  t.equal(compare(['a', 'b'], 'b\na\n'), 'it has not printed: b')
  t.equal(compare([], '', false), 'it has failed')
  t.equal(compare(['raft-nginx: no'], 'raft-nginx: no'), 'it has not failed')
})
