/** What the leader says before it stores a change that drops a name or a path. */
import t from 'tap'
import type { GuardContext } from '../../../src/changes/guards/guard.ts'
import { droppedTrafficGuard } from '../../../src/features/sites/dropped-traffic.ts'
import { mergeUsage } from '../../../src/features/traffic/usage.ts'
import type { Site } from '../../../src/model/sites/site.ts'

const SHOP: Site = { aliases: ['www.shop.example', 'old.shop.example'], pool: 'web' }
const ranking = (counts: Record<string, number>) =>
  Object.entries(counts).map(([text, requests]) => ({ text, requests }))
const OF_GATEWAY = {
  site: 'shop.example',
  names: ranking({ 'shop.example': 700, 'www.shop.example': 300, 'old.shop.example': 2 }),
  paths: ranking({ '/': 970, '/check%6Fut/pay': 30, '/rare': 2 }),
}

/** Null: the gateways are not even asked. */
async function warnings(after: Site | null, others: Record<string, Site> = {}, before = SHOP) {
  const two = [{ sites: [OF_GATEWAY] }, { sites: [OF_GATEWAY] }]
  const guard = droppedTrafficGuard(async sites => mergeUsage(two, sites).sites)
  const change = { kind: 'site', id: 'shop.example', before, after }
  if (!guard.concerns(change)) return null
  const sites = new Map(Object.entries(others))
  if (after !== null && !after.off) sites.set(change.id, after)
  const context = { rules: { all: () => sites } } as unknown as GuardContext
  return (await guard.check([change], context)).map(({ message }) => message)
}

const had = (requests: string) => `which had ${requests} successful requests in the last hour`

t.test('names', async t => {
  t.strictSame(await warnings({ ...SHOP, aliases: ['new.shop.example'] }), [
    `no site will serve www.shop.example, old.shop.example, ${had('604')}`,
  ])
  const all = `shop.example, www.shop.example, old.shop.example, ${had('2,004')}`
  t.strictSame(await warnings(null), [`no site will serve ${all}`])
  t.strictSame(await warnings({ ...SHOP, off: true }), [`no site will serve ${all}`])
  t.strictSame(await warnings({ ...SHOP, tls: 'off' }), [`HTTPS will end for ${all}`])
  t.strictSame(await warnings({ ...SHOP, aliases: ['www.shop.example'] }), [], 'hardly used')
  t.strictSame(await warnings({ ...SHOP, aliases: ['*.shop.example'] }), [], 'a wildcard has it')
  t.strictSame(await warnings({ pool: 'web' }, { 'www.shop.example': { pool: 'web' } }), [])
})

t.test('paths', async t => {
  const lost = [`shop.example will no longer serve /check%6Fut/pay, ${had('60')}`]
  const withPath = (path: string, fields: object): Site => ({
    ...SHOP,
    paths: [{ path, ...fields }],
  })
  t.strictSame(await warnings(withPath('/checkout', { respond: { status: 410 } })), lost)
  t.strictSame(await warnings(withPath('/checkout', { internal: true })), lost)
  t.strictSame(await warnings(withPath('/rare', { internal: true })), [])
  t.strictSame(await warnings({ ...withPath('/checkout', { pool: 'web' }), pool: undefined }), [
    `shop.example will no longer serve /, /rare, ${had('1,944')}`,
  ])
  t.strictSame(await warnings(SHOP, {}, withPath('/checkout', { pool: 'other' })), [
    `shop.example will no longer have a path of its own for /check%6Fut/pay, ${had('60')}`,
  ])
  t.equal(await warnings({ ...withPath('/checkout', { pool: 'other' }), bodySize: '1m' }), null)
})
