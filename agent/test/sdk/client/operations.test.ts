/** The client's calls for sites, pools, rules and certificates. package.process.ts runs them against a real agent. */
import { readFileSync } from 'node:fs'
import t from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { CLIENT_TYPES_FILE, clientTypes } from '../../../../scripts/packaging/client-types.ts'
import { connect } from '../../../src/sdk/client/client.ts'

t.test('the types are those of the routes', async t => {
  t.ok(readFileSync(CLIENT_TYPES_FILE, 'utf8') === clientTypes(), 'if not: npm run reference')
})

t.test('a registration outlasts a refusal, and no renewal follows its end', async t => {
  const seen: string[] = []
  const errors: string[] = []
  let release = (): void => {}
  const held = new Promise<void>(resolve => {
    release = resolve
  })
  const fetch: typeof globalThis.fetch = async url => {
    const count = seen.push(String(url).replace(/.*\//, ''))
    if (count === 2) return Response.json({ code: 'FORBIDDEN', detail: 'no' }, { status: 403 })
    if (count === 3) await held.then(() => seen.push('renewed'))
    return Response.json({ ttlMs: 40 })
  }
  const onError = ({ message }: Error) => errors.push(message)
  const registration = await connect('a', { fetch }).pools.register('shop', '10.0.0.8:80', {
    onError,
  })
  await until('the second renewal is under way', () => seen.length === 3)
  const leaving = registration.deregister()
  release()
  await leaving
  t.strictSame(seen, ['register', 'register', 'register', 'renewed', 'deregister'])
  t.strictSame(errors, ['no'])
})

t.test('a wait for requests ends with their gateway; a missing name sends nothing', async t => {
  const gateways = [{ node: 'node1', open: { '10.0.0.8:80': 1 }, obstacle: '' }]
  const { pools, sites, rules } = connect('a', {
    fetch: async () => Response.json({ isDone: false, gateways }),
  })
  await t.rejects(pools.drain('shop', '10.0.0.8:80', { wait: true, timeoutMs: 1 }), {
    code: 'STILL_BUSY',
    message: /node1/,
  })
  await t.rejects(sites.remove(''), TypeError)
  await t.rejects(rules.get('deny', ''), TypeError)
})

t.test("a gateway's refusal says which port these calls need", async t => {
  const fetch = async () => new Response('refused by the gateway', { status: 400 })
  await t.rejects(connect('a', { fetch }).sites.list(), { status: 400, message: /own port/ })
})
