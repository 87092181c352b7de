import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { run, speaker } from '../../cli/harness.ts'
import { realAgent } from '../../server/http/real-agent.ts'

t.test('tokens can be bootstrapped, created, used, changed and revoked', async t => {
  const { base } = await realAgent(t)
  const cli = (token: string, ...args: string[]) =>
    run(['-e', base, ...args], { env: token === '' ? {} : { RAFT_NGINX_TOKEN: token } })
  t.equal((await cli('', 'kv', 'put', 'app/a', '1')).code, 0)
  t.match(
    (await cli('', 'acl', 'status')).stdout,
    'tokens are off for operators: clients have the rights of their token, or of anonymous (0 stored)',
  )
  const first = await cli('', '--json', 'acl', 'bootstrap')
  t.equal(first.code, 0, first.stderr)
  const { secret: admin } = JSON.parse(first.stdout) as { secret: string }
  const refused = await cli('', 'acl', 'bootstrap')
  t.equal(refused.code, 1)
  t.match(refused.stderr, /has already been created/)
  t.equal((await cli('', 'kv', 'get', 'app/a')).code, 1)
  const rules = ['--rule', 'app/=write', '--rule', 'app/secret/=deny', '--rule', '=read', '--yes']
  const created = await cli(admin, 'acl', 'create', '--name', 'app', ...rules, '--ttl', '24h')
  t.match(created.stderr, 'warning: the prefix of --rule =read is empty')
  t.match(await cli(admin, 'acl', 'set', 'anonymous', '--rule', '=write'), {
    code: 1,
    stderr: 'the prefix of --rule =write is empty',
  })
  t.match(created.stdout, /secret +[\w-]{43} {2}\(not shown again\)/)
  const app = /[\w-]{43}/.exec(/secret.*/.exec(created.stdout)?.[0] ?? '')?.[0] ?? ''
  const accessor = /accessor +(\S+)/.exec(created.stdout)?.[1] ?? ''
  t.equal((await cli(app, 'kv', 'put', 'app/a', '2')).code, 0)
  t.match((await cli(app, 'kv', 'put', 'other', '2')).stderr, /Permission denied/)
  t.equal((await cli(app, 'acl', 'list')).code, 1)
  const file = join(t.testdir(), 'token')
  // As PowerShell writes it.
  writeFileSync(file, `\ufeff${admin}\r\n`, 'utf16le')
  const listed = await cli('', '--token-file', file, 'acl', 'list')
  t.match(listed.stdout, / app +client +app\/=write app\/secret\/=deny ==?read/)
  t.notMatch(listed.stdout, app)
  const anonymous = await cli(admin, 'acl', 'update', 'anonymous', '--rule', 'public/=read')
  t.equal(anonymous.code, 0, anonymous.stderr)
  t.match((await cli(admin, 'acl', 'show', accessor)).stdout, /name +app/)
  t.equal((await cli(admin, 'acl', 'delete', accessor)).code, 0)
  t.equal((await cli(app, 'kv', 'get', 'app/a')).code, 1)
  t.equal((await cli('', '--token', admin, 'acl', 'disable')).code, 0)
  t.equal((await cli('', 'kv', 'get', 'app/a')).stdout, '2')
})

t.test('the token is also sent to the leader that a follower names', async t => {
  const leader = await speaker(t, (_, answer) => answer(200, '{"members":[]}'))
  const follower = await speaker(t, ({ line }, answer) => {
    if (line.includes('/status')) answer(200, `{"leader":{"http":"${leader.name}"}}`)
    else answer(421)
  })
  const got = await run(['-e', follower.name, '--token', 'abc', 'members'])
  t.equal(got.code, 0, got.stderr)
  t.equal(leader.seen[0]?.headers['x-consul-token'], 'abc')
})

t.test('a malformed token or rule is a usage error', async t => {
  for (const args of [
    ['--token', 'a b', 'status'],
    ['--token-file', '/nonexistent', 'status'],
    ['acl', 'create', '--rule', 'app/'],
    ['acl', 'create', '--rule', 'app/=list'],
  ]) {
    t.equal((await run(args)).code, 2, args.join(' '))
  }
})
