/** Tokens with scopes where they are used: fail2ban and CrowdSec on a replica, and a pipeline over TLS. */
import { execFile } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t, { type Test } from 'tap'
import { DEFAULT_SHAPE, placeOf, ROOT } from '../../../../scripts/lib/layout.ts'
import { siteCertificate } from '../../../../scripts/lib/site-certificate.ts'
import { run } from '../../cli/harness.ts'
import { EnrolledHost } from '../../cluster/join/enrolled-host.ts'
import { HAS_PEBBLE, startPebble } from '../../sites/certificates/pebble.ts'
import { actionOf } from '../../sites/rules/fail2ban-action.ts'
import { longTest } from '../../tier.ts'
import { freeBasePort, temporaryDirectory } from '../../whole-cluster/harness.ts'

t.setTimeout(600_000)

const shape = { ...DEFAULT_SHAPE, nodes: 2 }
const basePort = await freeBasePort(shape)
const { nodes } = placeOf('/', { ...shape, basePort })
const hostAt = (at: number) => new EnrolledHost(t, `127.0.0.1:${nodes[at]?.httpPort}`)
const voter = hostAt(0)
const replica = hostAt(1)
const HOME = temporaryDirectory(t)

await voter.setUp('init', '--name', 'prod', '--node', 'n0')
voter.start()
await voter.settled()
const invited = await voter.ask(
  'join-token',
  '--replica',
  '--json',
  '--config',
  voter.places.config,
)
const { token } = JSON.parse(invited.stdout)
await replica.setUp('join', voter.address, '--token', token, '--node', 'n1', '--replica')
replica.start()
await replica.settled()

async function tokenFile(name: string, ...options: string[]): Promise<string> {
  const { secret } = JSON.parse((await voter.ask('acl', 'add', '--json', ...options)).stdout)
  const headers = { 'X-Consul-Token': secret }
  await replica.until('it knows the token', async () => {
    const answer = await fetch(`http://${replica.address}/v1/caller`, { headers })
    return (await answer.text()).includes('"role"')
  })
  writeFileSync(join(HOME, name), secret, { mode: 0o600 })
  return join(HOME, name)
}

const admin = await tokenFile('admin', '--role', 'admin')
const fail2ban = await tokenFile('fail2ban', '--allow', 'ban:fail2ban.*')
const crowdsec = await tokenFile('crowdsec', '--allow', 'ban:crowdsec')
const deploy = await tokenFile('deploy', '--allow', 'pool:shop', '--allow', 'site:shop.example')

const asAdmin = (line: string) => voter.ask('--token-file', admin, ...line.split(' '))

async function bans(): Promise<string[]> {
  const rules: { id: string }[] = JSON.parse((await asAdmin('deny list --json')).stdout)
  return rules.map(({ id }) => id)
}

async function banning(t: Test): Promise<void> {
  const act = (action: string, ip: string) => {
    const command = actionOf(action, {
      program: `${process.execPath} ${join(ROOT, 'agent/dist/cli/raft-nginx.js')}`,
      options: `-e ${replica.address} --timeout 60 --token-file ${fail2ban}`,
      queue: HOME,
      name: 'sshd',
      bantime: '600',
      time: String(Date.now() / 1000),
      ip,
    })
    return promisify(execFile)('sh', ['-c', command])
  }
  const decide = (...values: string[]) => {
    const decisions = values.map(value => ({ scope: 'Ip', value, type: 'ban', duration: '4h' }))
    const line = `-e ${replica.address} --timeout 60 deny import - --source crowdsec --token-file ${crowdsec}`
    return run(line.split(' '), { stdin: JSON.stringify([{ decisions }]) })
  }
  await act('actionban', '192.0.2.1')
  t.match(await decide('192.0.2.1', '192.0.2.2'), { code: 0, stderr: 'skipped: 192.0.2.1' })
  await act('actionunban', '192.0.2.2')
  t.strictSame(await bans(), ['192.0.2.1', '192.0.2.2'])
  await act('actionunban', '192.0.2.1')
  t.match(await decide('192.0.2.3'), { code: 0 })
  t.strictSame(await bans(), ['192.0.2.3'])
}

async function deploying(t: Test): Promise<void> {
  const { certificate, key } = await siteCertificate(['shop.example'])
  writeFileSync(join(HOME, 'shop.pem'), certificate + key)
  const env = { HOME, RAFT_NGINX_TOKEN: readFileSync(deploy, 'utf8') }
  const overTls = `-e https://${voter.address} --cluster-ca ${voter.tls('ca.pem')}`
  const many = Array.from({ length: 300 }, (_, at) => `shop.example/${at} /new`).join('\n')
  await asAdmin('pool set shop 127.0.0.1:1 127.0.0.1:2')
  for (const way of [overTls, `-e ${replica.address}`]) {
    const cli = (line: string) =>
      run(`${way} --timeout 60 ${line}`.split(' '), { env, stdin: many })
    for (const line of [
      'pool drain shop 127.0.0.1:1 --preview',
      'pool drain shop 127.0.0.1:1',
      'pool up shop 127.0.0.1:1',
      'redirect import - --source shop',
      'purge shop.example',
      `cert import ${HOME}/shop.pem`,
    ]) {
      const { code, stderr } = await cli(line)
      t.equal(code, 0, `${line}: ${stderr}`)
      t.notMatch(stderr, /cannot be asked|state of the \w+ is unknown|40[13]/)
    }
    t.match(await cli('pool set bank 127.0.0.1:1'), { code: 1, stderr: 'lacks pool:bank' })
    t.match(await cli('members remove n1'), { code: 1, stderr: /token/ })
  }
}

t.test('while tokens are off', async t => {
  await banning(t)
  await deploying(t)
  t.match(await voter.ask('kv', 'set', 'a', '1'), { code: 0 }, 'operators need no token')
})

t.test('while tokens are on', async t => {
  t.match(await asAdmin('acl enable'), { code: 0 })
  await asAdmin('deny remove 192.0.2.3')
  await banning(t)
  await deploying(t)
})

longTest(
  'a site orders its certificate where an admin has ordered',
  async t => {
    const ports = { port: basePort + 30, httpPort: nodes[0]?.httpPort ?? 0 }
    const pebble = await startPebble(t, HOME, { ...ports, isSlow: false, badNonces: 0 })
    const asSite = (line: string) => replica.ask('--token-file', deploy, ...line.split(' '))
    const ca = `--directory ${pebble.directory} --directory-ca ${pebble.caFile} --agree-tos`
    t.match(await asSite(`cert add shop.example ${ca}`), { code: 1, stderr: 'role admin' })
    t.strictSame(pebble.accepted, [])
    t.match(await asAdmin(`cert add bank.example ${ca} ${pebble.binding.join(' ')}`), { code: 0 })
    t.match(await asSite('cert add shop.example'), { code: 0, stdout: /Pebble/ })
    t.match(await asSite('cert renew shop.example'), { code: 0 })
    t.match(await asSite('cert renew bank.example'), { code: 1, stderr: 'lacks site:bank.example' })
  },
  { skip: !HAS_PEBBLE },
)
