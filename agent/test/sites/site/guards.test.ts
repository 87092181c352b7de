// tier: rest

/** What a site's token may change, and which of two options wins. routing.process.ts has the guards in nginx. */
import t from 'tap'
import { resolveLocations } from '../../../src/sites/model/sites/locations.ts'
import type { SitePath } from '../../../src/sites/model/sites/parts.ts'
import type { Site } from '../../../src/sites/model/sites/site.ts'
import { needsAdmin } from './needs-admin.ts'

for (const option of ['listing', 'serveScripts', 'followLinks']) {
  t.test(`a token cannot widen ${option}`, async t => {
    const on = { [option]: true }
    const off = { [option]: false }
    const uploads = { path: '/uploads', directory: '/srv/uploads' }
    const pub = { path: '/pub', ...on }
    const own = { path: '/pub/own', ...off }
    const old = { path: '/pub', suffixes: ['.old'], ...off }
    const site = (...paths: SitePath[]): Site => ({ directory: '/srv/www', paths })
    const before = site(uploads, pub, own, old)
    const plus = (path: SitePath) => site(uploads, pub, own, old, path)
    for (const [change, after] of Object.entries({
      'another directory': site({ ...uploads, ...on }, pub, own, old),
      'another folder': plus({ path: '/private', ...on }),
      'the whole site': { ...before, ...on },
      'a pattern': plus({ path: '/', pattern: '/$', ...on }),
      'a directory below the path': plus({ path: '/pub/up', directory: '/srv/uploads' }),
      'a stripped path': site(uploads, { ...pub, strip: true }, own, old),
      'without the exception': site(uploads, pub, old),
      'without the exception by suffix': site(uploads, pub, own),
      'inside the exception': plus({ path: '/pub/own/a', ...on }),
      'a file of the exception by suffix': plus({ path: '/pub/a.old', exact: true, ...on }),
    }))
      t.ok(needsAdmin(before, after), change)
    for (const [change, after] of Object.entries({
      nothing: { ...before },
      'another option': { ...before, compress: false },
      'a further path': plus({ path: '/pub/a', compress: false }),
      'a further suffix': plus({ path: '/', suffixes: ['.js'], compress: false }),
      'a further exception': plus({ path: '/pub/b', ...off }),
      'turning it off': site(uploads),
    }))
      t.notOk(needsAdmin(before, after), change)
  })
}

t.test('a token cannot show a script as a fallback, or remove a share', async t => {
  const app = { path: '/app', directory: '/srv/app' }
  const source = { path: '/app/src', serveScripts: true }
  const withFallback = (fallback: string) => ({ paths: [{ ...app, fallback }, source] })
  t.ok(needsAdmin({ paths: [app, source] }, withFallback('/config.php')))
  t.notOk(needsAdmin({ paths: [app, source] }, withFallback('/index.html')))
  for (const share of [{ connectionShare: 10 }, { diskShare: 10 }, { cacheSize: '10m' }]) {
    t.ok(needsAdmin({ pool: 'a', ...share }, { pool: 'a' }))
    t.notOk(needsAdmin({ pool: 'a', ...share }, { pool: 'b', ...share }))
  }
})

t.test("a path's option wins over another option that it inherits", async t => {
  const service = { url: 'http://10.0.0.5/', headers: ['Remote-User'] }
  for (const [outer, own, field, expected] of [
    [
      { cacheControl: 'public' },
      { headers: { 'cache-control': 'no-store' } },
      'cacheControl',
      undefined,
    ],
    [{ cacheControl: 'public' }, { headers: { 'Cache-Control': '' } }, 'cacheControl', undefined],
    [{ cacheControl: 'public' }, { headers: { A: 'b' } }, 'cacheControl', 'public'],
    [{ headers: { A: 'b', C: 'd' } }, { headersFrom: { a: 'host' } }, 'headers', { C: 'd' }],
    [{ headersFrom: { A: 'host' } }, { headers: { a: 'b' } }, 'headersFrom', {}],
    [{ requestHeaders: { A: 'b' } }, { requestHeadersFrom: { a: 'host' } }, 'requestHeaders', {}],
    [
      { requestHeaders: { 'X-Forwarded-For': '' } },
      { forwardedFor: 'replace' },
      'requestHeaders',
      {},
    ],
    [{ requestHeaders: { 'Remote-User': '' } }, { access: { service } }, 'requestHeaders', {}],
    [{ cache: '1m' }, { bufferResponses: false }, 'cache', undefined],
    [{ bufferResponses: false }, { cache: '1m' }, 'cache', '1m'],
  ] as const) {
    const paths = [{ path: '/a', ...own }, { path: '/a/b' }, { path: '/', suffixes: ['.js'] }]
    const valuesWith = defaults =>
      resolveLocations({ pool: 'a', ...outer, paths, defaults } as Site)
        .filter(({ path }) => path !== '/')
        .map(location => location[field])
    const name = `${JSON.stringify(own)} below ${JSON.stringify(outer)}`
    t.strictSame(valuesWith('1.4'), Array(4).fill(expected), name)
    const kept = field === 'cacheControl' ? expected : (outer[field] ?? expected)
    t.strictSame(valuesWith(undefined), Array(4).fill(kept), `${name}, in a site of 1.3.0`)
  }
})
