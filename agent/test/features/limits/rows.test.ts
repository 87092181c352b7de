/** The rows in which nginx finds the limits of a request. */
import t from 'tap'
import { placesOf, rowsOf } from '../../../src/features/limits/rows.ts'
import type { CompiledLimit, LimitCondition } from '../../../src/platform/njs-types.ts'

function limit(id: string, ...conditions: LimitCondition[]): CompiledLimit {
  return [1, 1, id, 'ip', conditions.length === 0 ? 0 : conditions, false, false, id, 1, 1]
}

const ROWS = rowsOf([
  limit('all'),
  limit('both', ['/', '/login'], ['host', 'a.example', 'b.example']),
  limit('header', ['http_x_plan', 'free']),
  limit('paths', ['/', '/api/a', '/api/b/*']),
  limit('start', ['/', '/img*']),
  limit('wild', ['host', '*.example']),
])

function idsByRow(names: RegExp): Record<string, string> {
  const idsIn = (text: string): string =>
    (JSON.parse(`[${text.slice(text.indexOf(',') + 1)}]`) as CompiledLimit[])
      .map(each => each[7])
      .join()
  const rows = [...ROWS].filter(([name]) => names.test(name))
  return Object.fromEntries(rows.map(([name, text]) => [name, idsIn(text)]))
}

t.test('a limit is filed under the values that it asks for', async t => {
  t.strictSame(JSON.parse(ROWS.get('limit#') ?? ''), [
    [limit('all')],
    [
      ['limit#0', 0, ['host'], [6]],
      ['limit#1', 0, ['http_x_plan'], [0]],
      ['limit#2', 0, [], [4, 6, 7]],
      ['limit#3', 1, ['host'], [0]],
    ],
  ])
  t.strictSame(idsByRow(/^limit#\d/), {
    'limit#0 a.example /login': 'both',
    'limit#0 b.example /login': 'both',
    'limit#1 free ': 'header',
    'limit#2 /api/a': 'paths',
    'limit#2 /api/b/': 'paths',
    'limit#2 /img': 'start',
    'limit#3 example ': 'wild',
  })
})

t.test('the scripts of 1.1.0 find every limit, once', async t => {
  t.match(ROWS.get('limit'), /^hp,/)
  t.strictSame(idsByRow(/^limit(?: |$)/), {
    limit: 'all,header,start,wild',
    'limit a.example': 'both',
    'limit b.example': 'both',
    'limit /api': 'paths',
  })
  t.match(rowsOf([limit('all')]).get('limit'), /^--,/)
})

t.test('a limit with many combinations is filed under fewer conditions', async t => {
  const ten = [...'0123456789']
  const places = placesOf(new Map(['arg_a', 'host'].map(variable => [variable, ten])))
  t.strictSame(
    places,
    ten.map(value => ({ values: [['host', value]], path: '' })),
  )
})
