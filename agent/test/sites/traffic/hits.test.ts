// tier: rest

/** The hits of rules that the traffic log of sites supplies. */
import t from 'tap'
import { type Fields, line, talliesOf } from './lines.ts'

function hitsOf(...requests: readonly Fields[]): Record<string, number> {
  const sums: Record<string, number> = {}
  for (const { hits = [] } of talliesOf(requests.map(each => line(each))))
    for (const [rule, count] of hits) sums[rule] = (sums[rule] ?? 0) + count
  return sums
}

t.test(
  "the operator's servers and lines without details have none: their scripts count",
  async t => {
    t.strictSame(hitsOf({ pool: 'app', purge: '-' }, { pool: 'app', request: null }), {})
  },
)

t.test('a request counts for its pool, its plain headers and its purge', async t => {
  const plain = { hits: 'pool', purge: '-', pool: 'app' }
  const more = { ...plain, hits: 'pool /* shop/a%20b', purge: 'shop/page' }
  t.strictSame(hitsOf(plain, more, more, plain, { hits: 'pool ' }), {
    'pool app': 4,
    'purge shop/page': 2,
    'header /*': 2,
    'header shop/a%20b': 2,
  })
})

t.test('a canary counts the requests that it was chosen for', async t => {
  const chosen = { hits: 'pool', id: 'app next', pool: 'next' }
  t.strictSame(hitsOf(chosen, { ...chosen, pool: 'app' }), { 'pool next': 2, 'canary app': 2 })
  t.strictSame(hitsOf({ hits: 'pool', id: 'app app' }), { 'pool app': 1 }, 'without a server')
  t.strictSame(hitsOf({ hits: 'pool', rule: 'limit', id: 'api', status: '429' }), {}, 'refused')
})
