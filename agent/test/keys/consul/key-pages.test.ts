import { setTimeout as sleep } from 'node:timers/promises'
import t from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { type Client, connect, type KeysOptions } from '../../../src/sdk/client/client.ts'
import { bootstrap, create } from '../../access/tokens/acl-requests.ts'
import { serve } from '../../server/http/harness.ts'

const KEYS = [
  'a',
  'a/',
  'a//',
  'a/1',
  'a/2/x',
  'a/2/y',
  'a0',
  'b/hidden',
  'c/z',
  'd/hidden',
  'ä+ /1',
]
const MANY = Array.from({ length: 600 }, (_, at) => `c/${at}`)

async function allPages(
  store: Client,
  prefix: string,
  options: KeysOptions,
): Promise<readonly string[]> {
  const { keys, next } = await store.keys(prefix, options)
  if (next === null) return keys
  if (keys.length !== options.limit) throw new Error('a page before the last one is not full')
  return [...keys, ...(await allPages(store, prefix, { ...options, cursor: next }))]
}

t.test('the pages together are the whole list, also for a token that sees few keys', async t => {
  const { tcp, http } = await serve(t)
  const { secret } = await bootstrap(tcp)
  const rules = ['a/', 'b/open', 'c/z', 'ä'].map(prefix => ({ prefix, access: 'read' as const }))
  const clientOf = (token: string) => connect(`127.0.0.1:${http.port}`, { token })
  const admin = clientOf(secret)
  const reader = clientOf((await create(tcp, secret, { rules })).secret)
  await admin.request('POST', '/key', {
    json: Object.fromEntries([...KEYS, ...MANY].map(key => [key, ''])),
  })
  const cases = [
    ['', '/', 1],
    ['', '', 300],
    ['a', '', 2],
    ['a/', '/', 1],
    ['c/', '/', 601],
    ['a/none', '', 1],
  ] as const
  for (const store of [admin, reader]) {
    for (const [prefix, separator, limit] of cases) {
      const { keys } = await store.keys(prefix, { separator })
      t.strictSame(
        await allPages(store, prefix, { separator, limit }),
        keys,
        `"${prefix}" by ${limit}`,
      )
    }
  }
  t.strictSame(
    (await admin.keys('', { limit: 1, cursor: 'AA' })).keys,
    ['a'],
    'no cursor leads to the tokens',
  )
  for (const limit of [0, 1.5, 10_001]) await t.rejects(admin.keys('', { limit }), /Invalid limit/)
  await t.rejects(admin.keys('', { cursor: 'a/b' }), /Invalid cursor/)
})

t.test('the search through hidden keys ends when its client leaves', async t => {
  const { tcp, http, node } = await serve(t)
  const { secret } = await bootstrap(tcp)
  const reader = await create(tcp, secret, { rules: [{ prefix: 'z', access: 'read' }] })
  const leave = new AbortController()
  const query = node.query.bind(node)
  let pages = 0
  node.query = async asked => {
    const answer = await query(asked)
    if (answer.kind !== 'keys') return answer
    if (++pages === 3) leave.abort()
    return { ...answer, keys: MANY.map(key => Buffer.from(key)) }
  }
  const store = connect(`127.0.0.1:${http.port}`, { token: reader.secret })
  await t.rejects(store.keys('', { limit: 1, signal: leave.signal }), { name: 'AbortError' })
  await until('no more pages are read', async () => {
    const before = pages
    await sleep(20)
    return pages === before
  })
})
