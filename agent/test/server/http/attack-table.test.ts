/** Checks that the tests named in `agent/docs/internals/attacks.md` exist. */

import { existsSync, readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import t from 'tap'

const at = (path: string): string => fileURLToPath(new URL(`../../../../${path}`, import.meta.url))
const ROWS = 53
const CASES = ['others', 'hostile'].map(file => `agent/test/server/http/client-cases/${file}.ts`)
const SHORT: Readonly<Record<string, readonly string[]>> = {
  A: ['agent/test/server/http/attacks.test.ts'],
  G: ['njs/test/gateway/attacks.ts'],
  C: CASES,
  M: ['agent/test/machines/attackers.process.ts'],
}
/** `file`:`title`, or a letter in place of the file. */
const TEST = /(?:`([\w./-]+)`|\b([AGCM])):`([^`]+|[^`]*\$\{\w+\}[^`]*)`/g

function sources(file: string | undefined, letter: string | undefined): readonly string[] {
  if (letter !== undefined) return SHORT[letter] ?? []
  return [`agent/test/${file}`, `njs/test/${file}`].filter(path => existsSync(at(path)))
}

const text = readFileSync(at('agent/docs/internals/attacks.md'), 'utf8')
const rows = text.split('\n').flatMap(line => {
  const [, number, , , agent, gateway] = line.split(' | ').length < 5 ? [] : line.split('|')
  return number !== undefined && /^ [0-9]+ $/.test(number) ? [{ number, agent, gateway }] : []
})

t.test('every row of the table names existing tests', async t => {
  t.strictSame(
    rows.map(({ number }) => Number(number)),
    Array.from({ length: ROWS }, (_, index) => index + 1),
  )
  for (const { number, agent = '', gateway = '' } of rows) {
    const named = [...agent.matchAll(TEST)]
    t.ok(named.length > 0, `row${number}has a test at the agent`)
    t.ok(
      gateway.trim().length > 0,
      `row${number}names a test through nginx, or says why there is none`,
    )
    for (const [whole, file, letter, title = ''] of [...named, ...gateway.matchAll(TEST)]) {
      const found = sources(file, letter).some(path =>
        readFileSync(at(path), 'utf8').includes(title),
      )
      t.ok(found, `row${number}: ${whole}`)
    }
  }
})

t.test('a title that does not exist is detected', async t => {
  const [[, file, letter, title = ''] = []] = [...'A:`no such row`'.matchAll(TEST)]
  t.equal(title, 'no such row')
  t.notOk(sources(file, letter).some(path => readFileSync(at(path), 'utf8').includes(title)))
  t.strictSame(sources('http/nowhere.test.ts', undefined), [])
})
