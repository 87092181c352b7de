// tier: rest

/** Versions of keys through the command line, the client and Consul's routes, with a real agent. */
import { userInfo } from 'node:os'
import t from 'tap'
import { connect } from '../../../src/sdk/client/client.ts'
import { run } from '../../cli/harness.ts'
import { realAgent } from '../../server/http/real-agent.ts'

const { base } = await realAgent(t)
const cli = (line: string) => run(['-e', base, ...line.split(' ')])
const store = connect(base)
const me = `${userInfo().username}@node0`

t.test('turning versions on', async t => {
  await store.put('app/a', 'first')
  t.match(await cli('kv log app/a'), { code: 1, stderr: 'versions are not turned on for "app/a"' })
  t.match(await cli('kv versions enable app/ --size 1m'), {
    code: 0,
    stdout: '30 days, up to 1 MiB',
  })
  t.match(await cli('kv versions enable app/'), { code: 0, stdout: /^unchanged: .* 1 MiB/ })
  t.match(await cli('kv versions enable app/db/'), { code: 1, stderr: 'overlaps "app/"' })
  t.match(await cli('kv versions disable app'), { code: 1, stderr: 'name exactly that prefix' })
})

t.test('each way of writing makes a version with its author', async t => {
  await store.request('POST', '/key', { json: { 'app/a': 'pair' } })
  await store.txn([{ verb: 'set', key: 'app/a', value: 'txn' }])
  await store.request('DELETE', '/key/app%2Fa')
  await cli('kv set app/a typed -m why')
  await store.delete('ap', { recurse: true })
  const { versions } = await store.versions.log('app/a')
  t.strictSame(
    versions.map(({ content, author }) => [
      content?.value,
      author && `${author.name}@${author.host}`,
    ]),
    [
      [undefined, me],
      ['typed', me],
      [undefined, me],
      ['txn', me],
      ['pair', me],
      ['first', null],
    ],
  )
  t.match((await cli('kv log app/a')).stdout, / "typed" +why\n/)
  t.match((await cli('kv log app/ -n 1')).stdout, /removed "app\/a"\nolder ones: --before \d+/)
})

t.test('a read of the past, and a rollback', async t => {
  await store.put('app/a', 'good', { flags: 7 })
  const { index } = await store.put('app/b', 'good')
  await store.put('app/a', 'bad')
  await store.delete('app/b')
  await store.put('app/c', 'bad')
  t.match(await cli(`kv show app/b --at ${index}`), { code: 0, stdout: /^good$/ })
  t.match(await cli(`kv list app/ --at ${index}`), { stdout: /^app\/a\napp\/b\n$/ })
  t.match(await cli('kv show app/a --at 2h'), { code: 1, stderr: 'and no further' })
  t.match(await store.versions.get('app/a', new Date()), { value: 'bad' })
  const steps = 'would add key "app/b"\nwould replace key "app/a"\nwould remove key "app/c"'
  t.match(await cli(`kv rollback app/ --to ${index} --preview`), { stdout: steps })
  const done = await store.versions.rollback('app/', index, { idempotencyKey: 'once' })
  t.match((await store.list('app/')).entries, [{ value: 'good', flags: 7 }, { value: 'good' }])
  t.match(await cli(`kv rollback app/ --to ${index}`), { code: 0, stdout: /^unchanged/ })
  await cli(`kv rollback app/ --to ${done.index - 1}`)
  t.strictSame(await store.versions.rollback('app/', index, { idempotencyKey: 'once' }), done)
  t.strictSame((await store.keys('app/')).keys, ['app/a', 'app/c'], 'the rollback is taken back')
})

t.test('the past of a key needs the rights of the key', async t => {
  const { index } = await store.put('app/secret', 'x')
  const { secret: admin } = await store.request<{ secret: string }>(
    'POST',
    '/v1/cluster/acl/bootstrap',
  )
  const rules = [
    { prefix: 'app/', access: 'write' },
    { prefix: 'app/secret', access: 'deny' },
  ]
  const { secret: token } = await connect(base, { token: admin }).request<{ secret: string }>(
    'POST',
    '/v1/cluster/acl/tokens',
    { json: { name: 'app', rules } },
  )
  const app = connect(base, { token })
  t.strictSame(
    (await app.versions.list('app/', index)).map(({ key }) => key),
    ['app/a', 'app/c'],
  )
  await t.rejects(app.versions.log('app/secret'), { name: 'ClientError', status: 403 })
  await t.rejects(app.versions.get('app/secret', index), { name: 'ClientError', status: 403 })
  await t.rejects(app.versions.rollback('app/', index), { name: 'ClientError', status: 403 })
  await app.put('app/a', 'by a token')
  t.match((await app.versions.log('app/a')).versions[0], { author: { kind: 'token', name: 'app' } })
})
