// tier: rest

/** The typed model of generated configuration, and its printer. */

import t from 'tap'
import { flatten, parseDirectives, unescaped } from '../../../src/nginx/config/syntax.ts'
import {
  block,
  comment,
  definitionsOf,
  directive,
  entry,
  ifBlock,
  location,
  map,
  rows,
  set,
  slot,
  statementsOf,
} from '../../../src/sites/compiler/output/directives.ts'
import {
  gatewayText,
  printGateway,
  printServer,
} from '../../../src/sites/compiler/output/gateway-config.ts'
import { print, type SlotContents } from '../../../src/sites/compiler/output/print.ts'
import { template, text, variable, verbatim } from '../../../src/sites/compiler/output/values.ts'

const ODD = ['', ' ', '#a', "'a", '"', 'a;b', '{', '}', 'a\\', '\\n', '\t\r\n', '(a)', 'ä', `\${a}`]
const MARKS = [...'\\"\'n.\n']

/** The words of each directive, as nginx reads them. */
function wordsOf(configuration: string): string[][] {
  return flatten(parseDirectives(configuration)).map(({ name, args }) =>
    [name, ...args].map(unescaped),
  )
}

t.test('any text stays one word, as an argument and as a key', async t => {
  for (const odd of ODD) {
    const statements = [directive('a', verbatim(odd)), entry(odd, 1), rows(() => [[odd, odd]])]
    t.strictSame(wordsOf(print(statements)), [
      ['a', odd],
      [odd, '1'],
      [odd, odd],
    ])
  }
  for (const first of MARKS) {
    const texts = MARKS.flatMap(second => MARKS.map(third => first + second + third))
    t.strictSame(wordsOf(print([directive('a', ...texts.map(verbatim))])), [['a', ...texts]])
  }
  t.strictSame(wordsOf(print([comment('a\nreturn 200;')])), [])
})

t.test("a dollar sign in users' text is no variable", async t => {
  const statements = [directive('return', 200, template`$host${'x$uri'}`, text('$5'))]
  t.strictSame(wordsOf(print([...statementsOf(definitionsOf(statements)), ...statements])), [
    ['geo', '$rn_dollar'],
    ['default', '$'],
    ['return', '200', `\${host}x\${rn_dollar}uri`, `\${rn_dollar}5`],
  ])
  t.equal(definitionsOf([directive('return', 200, text('free'))]).size, 0)
})

type Accepts<Builder, Given extends unknown[]> = Builder extends (...args: Given) => unknown
  ? true
  : false

/** Only the type checker reads this: a string that is not written out must say what it is. */
export const UNMARKED_STRINGS: [
  Accepts<typeof directive<[200, 'ok']>, ['return', 200, 'ok']>,
  Accepts<typeof directive<[200, string]>, ['return', 200, string]>,
  Accepts<typeof directive<[200, `/${string}`]>, ['return', 200, `/${string}`]>,
  Accepts<typeof set<string>, ['a', string]>,
  Accepts<typeof entry<string>, ['a', string]>,
  Accepts<typeof ifBlock<['$a', '=', string]>, [['$a', '=', string], []]>,
] = [true, false, false, false, false, false]

t.test('a definition is printed once, after those that it uses', async t => {
  const inner = variable('inner', [map('$host', 'inner', [])])
  const outer = variable('outer', [map(inner, 'outer', [])])
  const statements = [location({ prefix: '/' }, [set('a', outer), set('b', outer)])]
  t.equal(
    print(statementsOf(definitionsOf(statements))),
    'map $host $inner { }\nmap $inner $outer { }\n',
  )
})

t.test('a word that nginx cannot read is refused', async t => {
  t.equal(print([directive('a', text('€'.repeat(1_364)))]).length, 1_370)
  t.throws(() => print([directive('a', text('€'.repeat(1_365)))]), /…" is too long for nginx/)
})

const SLOTS: SlotContents = new Map([
  ['site a', [set('limit', 2)]],
  ['gate p', [ifBlock(['$fast'], [directive('break')])]],
])

t.test('the slots of stored sites get the contents of each generation', async t => {
  const server = printServer([
    slot('site a'),
    location({ exact: '/a b' }, [slot('gate p'), slot('gate q')]),
  ])
  const stored = JSON.stringify(
    printGateway({
      nameSizes: [],
      http: [block('types', [], [])],
      shared: new Map(),
      servers: [server],
    }),
  )
  const expected = `types { }

server {
    set $limit 2;

    location = "/a b" {
        if ($fast) {
            break;
        }
    }
}
`
  t.equal(gatewayText(JSON.parse(stored), SLOTS), expected)
  t.notMatch(gatewayText(JSON.parse(stored), new Map()), /limit|break/)
})
