// tier: rest

/** The text of compiled tables. njs/test/compiled shows that nginx reads it as intended. */

import t from 'tap'
import { named, parseDirectives, unescaped } from '../../../src/nginx/config/syntax.ts'
import { print } from '../../../src/sites/compiler/output/print.ts'
import { literal, placeOf, rowTable } from '../../../src/sites/compiler/output/tables.ts'
import { literalPart } from '../../../src/sites/model/expressions/expression.ts'

function valuesOf(...rows: [string, string][]): string[] {
  const [geo] = named(parseDirectives(print(rowTable('table', 'rn_r', rows))), 'geo')
  return (geo?.block ?? []).flatMap(({ args }) => args.map(unescaped))
}

t.test('a literal matches only itself', async t => {
  t.equal(literal('/a-b.c$ä'), '/a-b\\x2ec\\x24\\xc3\\xa4')
})

t.test('keys of each length spread over all places', async t => {
  const places = Array.from({ length: 4000 }, (_, at) => placeOf('a', Buffer.from(`${at}`), 7))
  for (let place = 0; place < 7; place++) {
    t.ok(Math.abs(places.filter(each => each === place).length - 571) < 100)
  }
  t.equal(new Set(places).size, 7)
})

t.test('a long row is divided between characters, into words that nginx accepts', async t => {
  const text = '€"'.repeat(2000)
  const parts = valuesOf(['row', text])
  t.match(parts.map(part => part[0]).join(''), /^\++\.$/)
  t.ok(parts.every(part => Buffer.byteLength(JSON.stringify(part)) < 4096))
  t.ok(
    parts
      .map(part => part.slice(1))
      .join('')
      .endsWith(text),
  )
})

t.test('a row that does not fit is refused by its name', async t => {
  t.throws(() => valuesOf(['long', 'x'.repeat(512_000)]), /"long" take more than 512000 bytes/)
  for (const mark of '\r\t\0') t.throws(() => valuesOf(['odd', mark]), /odd has a control/)
})

t.test('the literal part of an expression is in all its matches', async t => {
  const parts = {
    '\\.pdf$': '.pdf',
    '/a/(long-one|b)/end': '/end',
    '/items?/\\d+': '/item',
    '/abc{0,2}': '/ab',
    '[/long]x*/y': '/y',
    '/one|/two': '',
    '\\d\\w.': '',
  }
  for (const [source, part] of Object.entries(parts)) t.equal(literalPart(source), part, source)
})
