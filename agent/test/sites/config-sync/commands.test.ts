// tier: rest

import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { parseEndpoint } from '../../../src/cli/endpoint.ts'
import { LocalAgent } from '../../../src/sites/config-sync/companion/agent.ts'
import { run, speaker } from '../../cli/harness.ts'

const REPORT = { state: 'ok', index: 7, tried: 7, error: null, warning: null, since: 0 } as const
const ROWS = JSON.stringify([{ Key: 'nginx/files/a', Value: 'MQ==', ModifyIndex: 5 }])
const INDEX = { 'X-Consul-Index': '8', 'X-Raft-Index': '8' }

t.test(
  'a companion uses keys only if its agent accepts a report before and after they were read',
  async t => {
    let agrees = false
    const agent = await speaker(t, ({ line }, answer) => {
      if (line.startsWith('GET')) answer(200, ROWS, INDEX)
      else if (agrees) answer(200, '{"prefix":"nginx/"}')
      else answer(409, '{"code":"STRUCTURE_OFF","detail":"it is off here"}')
    })
    const { signal } = new AbortController()
    const local = new LocalAgent({ endpoint: parseEndpoint(agent.name), signal })
    await t.rejects(local.sendReport(REPORT), /off here/)
    await t.rejects(local.fetchKeys(null, 0), /off here/)
    agrees = true
    await local.sendReport(REPORT)
    await local.prefixKnown
    const tree = await local.fetchKeys(null, 0)
    t.match(tree, { index: 8, rows: [{ key: 'nginx/files/a', value: Buffer.from('1') }] })
    agrees = false
    // The agent has refused the report, so the keys may be incomplete.
    await t.rejects(local.fetchKeys(null, 0), /off here/)
  },
)

t.test('a companion sends its token with every request', async t => {
  const agent = await speaker(t, ({ line, headers }, answer) => {
    if (headers['x-consul-token'] !== 'secret')
      answer(401, '{"code":"TOKEN_NEEDED","detail":"whose?"}')
    else if (line.startsWith('GET')) answer(200, ROWS, INDEX)
    else answer(200, '{"prefix":"nginx/"}')
  })
  const { signal } = new AbortController()
  const withToken = (token: string | null) =>
    new LocalAgent({ endpoint: parseEndpoint(agent.name, token), signal })
  await t.rejects(withToken(null).sendReport(REPORT), /whose/)
  const local = withToken('secret')
  await local.sendReport(REPORT)
  t.match(await local.fetchKeys(null, 0), { index: 8 })
})

t.test('the companion command reads its token from the environment or a file', async t => {
  const directory = t.testdir({ token: 'secret\n', nginx: { 'nginx.conf': '' } })
  const seen = async (given: readonly string[], env: Record<string, string>) => {
    const agent = await speaker(t, (_, answer) => answer(401, '{"detail":"whose?"}'))
    const told = new AbortController()
    const dir = join(directory, `releases${given.length}`)
    const main = join(directory, 'nginx/nginx.conf')
    const places = ['--dir', dir, '--main', main, '--nginx', '/bin/true']
    const running = run(['-e', agent.name, ...given, 'companion', ...places], {
      env,
      interrupted: told.signal,
    })
    while (agent.seen.length === 0) await new Promise(setImmediate)
    told.abort()
    await running
    return agent.seen[0]?.headers['x-consul-token']
  }
  t.equal(await seen([], { RAFT_NGINX_TOKEN: 'secret' }), 'secret')
  t.equal(await seen(['--token-file', join(directory, 'token')], {}), 'secret')
})

t.test(
  'push fails if config sync is off, or not all nodes run the configuration in time',
  async t => {
    const structure = { ...REPORT, prefix: 'nginx/', toldMs: 0 }
    const members = [{ id: 'node0', address: '', role: 'voter' }]
    let on = false
    const agent = await speaker(t, ({ line }, answer) => {
      const me = { me: { id: 'node0' }, members, structure: on ? structure : null }
      if (line === 'GET /status') answer(200, JSON.stringify(me))
      else if (line.startsWith('GET /v1/kv/')) answer(200, ROWS, INDEX)
      else answer(200, '{"history":null,"revision":null,"canary":null,"replaced":[]}')
    })
    const directory = t.testdir({ files: { a: '1' }, '.git': { config: '' } })
    symlinkSync('/nowhere', join(directory, 'broken'))
    const push = (...more: string[]) =>
      run(['-e', agent.name, 'config-sync', 'push', directory, ...more])
    const off = await push()
    t.equal(off.code, 1)
    t.match(off.stderr, /config sync is off: structure\.enabled is false/)
    on = true
    const late = await push('--wait', '--within', '0.3')
    t.equal(late.code, 3, 'the node runs index 7, but the keys are at 8')
    t.match(late.stdout, /node0 +ok 7/)
  },
)

t.test(
  'push writes nothing where the leader cannot check it, and refuses invalid files',
  async t => {
    const structure = { ...REPORT, index: 8, tried: 8, prefix: 'nginx/', toldMs: 0 }
    const members = [{ id: 'node0', address: '', role: 'voter' }]
    let refusal: readonly [number, string] = [500, '']
    const agent = await speaker(t, ({ line }, answer) => {
      if (line === 'GET /status') {
        answer(200, JSON.stringify({ me: { id: 'node0' }, members, structure }))
      } else if (line.startsWith('GET /v1/kv/')) answer(200, ROWS, INDEX)
      else answer(...refusal)
    })
    const directory = t.testdir({ files: { a: '2' } })
    const push = () => run(['-e', agent.name, 'config-sync', 'push', directory])
    for (const [status, body, stderr] of [
      [400, 'Bad Request', /the endpoint is a gateway/],
      [409, '{"code":"STRUCTURE_OFF","detail":"config sync is off"}', /config sync is off/],
    ] as const) {
      refusal = [status, body]
      t.match(await push(), { code: 1, stderr })
    }
    mkdirSync(join(directory, 'conf.d'))
    writeFileSync(join(directory, 'conf.d/a.conf'), '')
    t.match(await push(), { code: 1, stderr: /nginx\/conf\.d\/a\.conf: is in none of the folders/ })
    t.match(await run(['structure', 'check', directory]), {
      code: 1,
      stderr: /none of the folders/,
    })
    t.match(await run(['structure', 'check', join(directory, 'nothing')]), { code: 1 })
    t.strictSame(
      agent.seen.filter(({ line }) => !line.startsWith('GET ')),
      [],
    )
  },
)
