// tier: rest

/** What a staged change plainly asks for. Version 1.2 has let these changes pass. */
import t from 'tap'
import { replacesNames } from '../../../src/sites/model/sites/path-changes.ts'
import type { Site } from '../../../src/sites/model/sites/site.ts'
import { ALL_TRAFFIC } from '../../../src/sites/stages/comparison.ts'
import { type Intent, intentOf } from '../../../src/sites/stages/forecast.ts'

const API = { path: '/api', pool: 'api' }
const SHOP: Site = { aliases: ['www.shop'], pool: 'web', paths: [API] }

function intentFor(writes: Record<string, object | null>): Intent {
  const before = (name: string) => (name.startsWith('site/') ? SHOP : null)
  return intentOf({ writes: new Map(Object.entries(writes)), before })
}

t.test('it is intended only for the paths that it names', async t => {
  const signals = async (change: Site) => {
    const { signalsAt } = intentFor({ 'site/shop': { ...SHOP, ...change } })
    return ['/api/orders', '/checkout'].map(path => signalsAt('shop', path).join())
  }
  const gone = 'missing,redirects,refusals'
  t.strictSame(await signals({ paths: [] }), [gone, ''])
  t.strictSame(await signals({ pool: undefined }), ['', gone])
  const moved = { path: '/api', redirect: 'https://api.example' }
  t.strictSame(await signals({ paths: [moved] }), ['redirects', ''])
  const closed = { ...API, access: { allow: ['10.0.0.0/8'] } }
  t.strictSame(await signals({ paths: [closed] }), ['refusals,redirects', ''])
  t.strictSame(await signals({ limits: [{ rate: '1/s' }] }), ['refusals', 'refusals'])
  t.strictSame(await signals({ pool: 'next', bodySize: '1k', timeout: '1s' }), ['', ''])
})

t.test('a rule is meant to do what its kind does', async t => {
  const signals = async (name: string) => intentFor({ [name]: {} }).signalsAt('shop', '/')
  t.strictSame(await signals('redirect/shop/old'), ['redirects'])
  t.strictSame(await signals('limit/login'), ['refusals'])
  t.strictSame(await signals('header/shop/*'), [])
})

t.test('what it ends', async t => {
  const endings = async (writes: Record<string, object | null>) =>
    Object.fromEntries(intentFor(writes).endings)
  t.strictSame(await endings({ 'site/shop': null, 'pool/shop': null }), {
    'site shop': 'removed',
    'pool shop': 'removed',
    [ALL_TRAFFIC]: 'removed',
  })
  t.strictSame(await endings({ 'site/shop': { ...SHOP, tls: 'off' }, 'site/blog': SHOP }), {
    'site shop': 'https',
  })
})

t.test('a name is removed on purpose, unless a new one takes its place', async t => {
  t.equal(replacesNames('shop', SHOP, { ...SHOP, aliases: ['new.shop'] }), true)
  t.equal(replacesNames('shop', SHOP, { ...SHOP, aliases: [] }), false)
  t.equal(replacesNames('shop', SHOP, null), false)
})
