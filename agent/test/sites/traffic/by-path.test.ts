// tier: rest

/** From lines to the counts by name and by path. by-path.process.ts has the real nginx. */
import t from 'tap'
import { ByPath, ENTRIES_MAX } from '../../../src/sites/traffic/by-path.ts'
import { line, START, talliesOf } from './lines.ts'

const BACKEND = { pool: 'web', server: 'a:80', upstreamStatus: '200', header: '0.003' }

function counter() {
  const time = { second: START }
  const byPath = new ByPath({ wallMs: () => 1000 * time.second })
  const count = (...lines: string[]): void => {
    for (const tally of talliesOf(lines)) byPath.add(tally)
  }
  return { time, byPath, count }
}

t.test('each request has one outcome, for its name and for its path', async t => {
  const { byPath, count } = counter()
  count(
    line({ path: '/a' }),
    line({ path: '/a', status: '304' }),
    line({ path: '/a', request: 'shop POST' }),
    line({ path: '/a', status: '302', request: 'old.shop GET' }),
    line({ path: '/a', status: '404' }),
    line({ path: '/a', status: '400' }),
    line({ path: '/a', status: '499' }),
    line({ path: '/a', status: '401' }),
    line({ path: '/a', status: '503', rule: 'maintenance' }),
    line({ path: '/a', status: '500' }),
    line({ path: '/a', ...BACKEND, sent: '10' }),
    line({ path: '/form', request: 'shop POST' }),
    line({ path: '/gone', status: '404', request: 'gone.shop GET' }),
    line({ path: `/${'x'.repeat(127)}` }),
    line({ path: '/\\xC3\\xA9' }),
    line({ path: '/no-details', request: null }),
  )
  const { names, paths } = byPath.counts('shop', START, START + 1)
  t.strictSame(paths.get('/a'), {
    requests: 11,
    succeededGet: 2,
    succeededOther: 1,
    redirects: 1,
    notFound: 1,
    clientErrors: 1,
    abandoned: 1,
    refused: 2,
    serverErrors: 1,
    incomplete: 1,
  })
  t.hasStrict(paths.get('/no-details'), { requests: 1, succeededOther: 1 })
  t.hasStrict(names.get('shop'), { requests: 13, incomplete: 1 })
  t.hasStrict(names.get('old.shop'), { requests: 1, redirects: 1 })
  t.hasStrict(names.get('gone.shop'), { requests: 1, notFound: 1 })
})

t.test('an incomplete response is an error of its site, its pool and its last backend', async t => {
  const retried = { server: 'b:80, a:80', upstreamStatus: '502, 200', header: '-, 0.003' }
  const [tally] = talliesOf([
    line({ ...BACKEND, ...retried, response: '0.001, 0.004', sent: '10' }),
    line({ ...BACKEND, sent: '10', completion: '' }),
    line({ ...BACKEND, sent: '0', request: 'shop HEAD' }),
  ])
  const expected = { requests: 3, errors: 1, statuses: [0, 3, 0, 0, 0], failed: 0 }
  t.hasStrict(tally?.sites.get('shop')?.counts, expected)
  t.hasStrict(tally?.pools[0]?.counts, expected)
  t.hasStrict(tally?.pools[0]?.backends.get('a:80'), expected)
  t.hasStrict(tally?.pools[0]?.backends.get('b:80'), { requests: 1, errors: 1, latencyMs: 1 })
})

t.test('steps get longer with age, and end after an hour', async t => {
  const { time, byPath, count } = counter()
  for (; time.second < START + 1_000; time.second++) count(line({}, time.second))
  const requests = (from: number, end: number) =>
    byPath.counts('shop', START + from, START + end).paths.get('/')?.requests
  t.strictSame([requests(951, 954), requests(500, 521), requests(0, 301)], [3, 30, 600])
  time.second += 4_000
  count(line({ site: 'blog' }, time.second))
  t.strictSame([requests(0, 1_000), byPath.entries], [undefined, 6])
})

t.test('a flood of names and paths is bounded, and displaces nothing that matters', async t => {
  const { time, byPath, count } = counter()
  let most = 0
  for (; time.second < START + 80; time.second++) {
    const flood = Array.from({ length: 600 }, (_, at) => {
      const text = `${time.second}-${at}`
      const status = ['200', '302', '400', '404'][at % 4] as string
      const site = ['shop', 'wiki', 'mail'][at % 3] as string
      return line({ site, path: `/${text}`, request: `${text}.shop GET`, status }, time.second)
    })
    const others = [{ path: '/checkout', status: '500' }, { site: 'blog' }]
    count(...flood, ...others.map(fields => line(fields, time.second)))
    most = Math.max(most, byPath.entries)
  }
  t.ok(most > ENTRIES_MAX / 2 && most <= ENTRIES_MAX, `${most} entries`)
  t.equal(byPath.counts('shop', START, time.second).paths.get('/checkout')?.serverErrors, 80)
  t.equal(byPath.counts('blog', START, time.second).paths.get('/')?.requests, 80)
})
