// tier: rest

/** The server of a site has the shared gate, and only the lookups that it needs. */
import t from 'tap'
import { stringify } from 'yaml'
import type { CompiledSite, Trigger } from '../../../src/sites/model/rules/compiled.ts'
import { SiteReach } from '../../../src/sites/model/rules/site-reach.ts'
import { renderFixture } from './render-fixture.ts'

const SITE = { tls: 'off', to: ['10.0.0.8:80'], cache: '10m' }

/** The text of the server of `blog.example`. */
function blogWith(rules: object, shop: object = {}): string {
  const sites = { 'blog.example': SITE, 'shop.example': { ...SITE, ...shop } }
  return (
    /server_name blog\.example;.*?\n\}/s.exec(renderFixture(stringify({ sites, rules })))?.[0] ?? ''
  )
}

function rulesFor(host: string): Record<string, object> {
  return {
    [`redirect/${host}/old`]: { to: '/new' },
    [`header/${host}/*`]: { headers: { 'X-Frame-Options': 'DENY' } },
    [`maintenance/${host}`]: {},
    [`purge/${host}/page`]: { generation: 7 },
    'limit/search': { rate: '1/s', match: [`host:${host}`, 'query:q=a'] },
  }
}

const ALONE = blogWith({})

t.test('a site without rules includes the gate, and looks up nothing', async t => {
  t.match(ALONE, 'include raft-compiled/fleet-rules.conf;')
  t.notMatch(ALONE, /\$raft_(?:concerns|cell|purges)/)
})

t.test("another site's rules leave its server as it is", async t => {
  const limits = [{ rate: '10/s' }, { rate: '1/s', path: '/login' }]
  t.equal(blogWith(rulesFor('shop.example'), { limits, maintenance: { on: true } }), ALONE)
})

t.test('so do bans and redirects for all sites', async t => {
  t.equal(blogWith({ 'redirect//old': { to: '/new' }, 'deny/192.0.2.1': {} }), ALONE)
})

t.test('its own rules, and a limit for all sites, add lookups', async t => {
  const forAll = { 'limit/all': { rate: '1/s' } }
  for (const [name, rule] of Object.entries({ ...rulesFor('blog.example'), ...forAll }))
    t.match(blogWith({ [name]: rule }), /\$raft_(?:concerns|cell|purges1)/, name)
})

t.test('a purge of a tag leaves the cache generation to the script', async t => {
  t.match(ALONE, 'set $raft_purge none;')
  t.notMatch(blogWith({ 'purge/tag:prices': { generation: 7 } }), '$raft_purge ')
})

t.test('the line of a long purge has the first bytes of its path', async t => {
  const start = `/${'x'.repeat(198)}`
  const rules = { [`purge/${start}${encodeURI('😀')}`]: { generation: 7 } }
  const text = renderFixture(stringify({ sites: { 'blog.example': SITE }, rules }))
  t.ok(text.includes(String.raw`"~*^[^/]*${start}\xf0" "";`))
})

t.test('which sites a trigger reaches', async t => {
  const site = (...names: string[]): CompiledSite => ({
    id: names[0] ?? '',
    names,
    isCatchAll: false,
    hasCache: false,
  })
  const cases: readonly (readonly [Trigger, CompiledSite, boolean])[] = [
    [{}, site('a.example'), true],
    [{ host: 'a.example' }, site('b.example', 'a.example'), true],
    [{ host: 'a.example' }, site('www.a.example'), false],
    [{ host: 'x.y.a.example' }, site('*.a.example'), true],
    [{ host: 'a.example' }, site('*.a.example'), false],
    [{ host: '*.a.example' }, site('x.y.a.example'), true],
    [{ host: '*.a.example' }, site('*.y.a.example'), true],
    [{ host: '*.y.a.example' }, site('*.a.example'), true],
    [{ host: '*.a.example' }, site('*.b.example'), false],
    [{ host: 'other.example' }, { ...site('a.example'), isCatchAll: true }, true],
    [{ fields: [['rn_site', 'a.example']] }, site('a.example'), true],
    [{ fields: [['rn_site', 'a.example']] }, site('*.example'), false],
  ]
  for (const [trigger, each, isConcerned] of cases)
    t.equal(
      new SiteReach([trigger]).concerns(each),
      isConcerned,
      JSON.stringify([trigger, each.names]),
    )
})
