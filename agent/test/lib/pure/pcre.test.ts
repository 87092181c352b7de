/** test/nginx/config/real-nginx.process.ts compares matches with those of nginx. */
import t from 'tap'
import { compilePcre, fromPcre } from '../../../src/lib/pure/pcre.ts'

const { raw } = String

t.test('translation', async t => {
  for (const [pcre, source] of [
    [raw`\A/a\z`, '^/a$'],
    [raw`\\A[\A(]\(?<a>`, raw`\\A[\A(]\(?<a>`],
    ['[[:digit:]_][^[:alpha:]]', '[0-9_][^A-Za-z]'],
    ['[]a]', raw`[\]a]`],
    [raw`a(?i)b\d\x4a`, raw`a[bB]\d\x4a`],
    ['a(?i:b|c)d', 'a(?:[bB]|[cC])d'],
    ['(a(?i)b)c', '(a[bB])c'],
    ['/(?i)[^a-b-]', raw`/[^a-b\-abAB]`],
    ['a++(?>b)', 'a++(?>b)'],
  ] as const) {
    t.strictSame({ ...fromPcre(pcre), names: [] }, { source, ignoreCase: false, names: [] }, pcre)
  }
})

t.test('groups keep their numbers, and a leading (?i) becomes a flag', async t => {
  t.strictSame(fromPcre(`^(?i)(?P<a>x)(?:y)(z)(?<!q)(?<b>x)(?'c'x)`), {
    source: '^(x)(?:y)(z)(?<!q)(x)(x)',
    ignoreCase: true,
    names: ['', 'a', '', 'b', 'c'],
  })
})

t.test('what JavaScript would reject or misread gives null', async t => {
  const cases = [
    'a++',
    '(?>a)',
    '(?x)a',
    '(',
    raw`a\Kb`,
    raw`\h`,
    raw`[\p{L}]`,
    raw`\x{41}`,
    '[[:punct:]]',
  ]
  for (const pcre of cases) t.equal(compilePcre(pcre), null, pcre)
  t.ok(compilePcre(raw`^\\h\x41$`)?.test(raw`\hA`))
})
