// tier: rest

/** What pushed directives need, compared with this host. */
import { once } from 'node:events'
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { type AddressInfo, createServer } from 'node:net'
import { userInfo } from 'node:os'
import { join, resolve } from 'node:path'
import t from 'tap'
import { freePort, temporaryFolder } from '../../../../njs/test/gateway/mock-cluster.ts'
import { differencesOf } from '../../../src/sites/config-sync/companion/host-differences.ts'
import { distinctNeeds, needsOf } from '../../../src/sites/config-sync/companion/host-needs.ts'
import { untilSitesFit } from '../../../src/sites/config-sync/companion/site-sockets.ts'

const root = temporaryFolder(t)
mkdirSync(join(root, 'run'))
symlinkSync('run', join(root, 'var-run'))
const host = {
  nginx: { masterPid: () => null, pathOf: (name: string) => resolve(root, name) },
  socketDirectory: root,
  unitPidFile: () => join(root, 'run/nginx.pid'),
}

async function differences(text: string): Promise<string> {
  const found = await differencesOf(distinctNeeds(needsOf(text, 'a.conf')), host)
  return found.map(({ text }) => text.replaceAll(root, 'ROOT')).join('\n')
}

t.test('each difference is named with its directive, and nothing else is', async t => {
  const program = createServer().listen(0, '127.0.0.1')
  t.teardown(() => program.close())
  await once(program, 'listening')
  const { port: taken } = program.address() as AddressInfo
  const free = await freePort()
  const named: Record<string, string> = {
    [`listen 192.0.2.1:${free}`]: 'lacks the address 192.0.2.1, for',
    [`listen [2001:db8::1]:${free} ssl`]: 'lacks the address 2001:db8::1, for',
    'proxy_bind 192.0.2.1': 'lacks the address 192.0.2.1, for',
    'fastcgi_bind 192.0.2.1:4000': 'lacks the address 192.0.2.1, for',
    'grpc_bind 2001:db8::1': 'lacks the address 2001:db8::1, for',
    'listen unix:/nowhere/a.sock': 'lacks /nowhere, for',
    'load_module modules/a.so': 'lacks ROOT/modules/a.so, for',
    'error_log logs/error.log warn': 'lacks ROOT/logs, for',
    'access_log /nowhere/a.log': 'lacks /nowhere, for',
    'client_body_temp_path /nowhere/body 1 2': 'lacks /nowhere, for',
    'proxy_cache_path /nowhere/cache keys_zone=a:1m': 'lacks /nowhere, for',
    'lock_file /nowhere/nginx.lock': 'lacks /nowhere, for',
    'working_directory /nowhere': 'lacks /nowhere, for',
    'root /nowhere': 'lacks /nowhere, for',
    'include /nowhere/*/nginx.conf': 'lacks /nowhere, for',
    'fastcgi_pass unix:/nowhere/php.sock': 'lacks /nowhere/php.sock, for',
    [`proxy_pass http://127.0.0.1:${free}/`]: `has no program on 127.0.0.1:${free}, for`,
    [`server localhost:${free}`]: `has no program on localhost:${free}, for`,
    'user no-such-user': 'lacks the user no-such-user, for',
    'user root no-such-group': 'lacks the group no-such-group, for',
  }
  for (const [line, text] of Object.entries(named))
    t.equal(await differences(`a { ${line}; }`), `${text} "${line}" in a.conf`)
  t.match(await differences(`listen ${taken};`), `has another program on port ${taken}, which`)
  t.match(await differences('user daemon;'), /another group .* "sudo raft-nginx host refresh"/)
  t.match(await differences('pid run/other.pid;'), 'nginx.service waits for ROOT/run/nginx.pid')

  for (const text of [
    `listen ${free}; listen 127.0.0.2:${taken}; listen ${taken} udp;`,
    `listen ${free}; proxy_pass http://127.0.0.1:${free};`,
    `proxy_pass http://localhost:${taken}; server 127.0.0.1:${free} down; server 192.0.2.1:80;`,
    'proxy_bind $remote_addr transparent; proxy_bind 192.0.2.1 transparent; proxy_bind off;',
    'access_log off; error_log stderr; error_log syslog:server=unix:/dev/log; root /srv/$host;',
    'map $a $b { root /nowhere; user nobody-here; }',
    'pid var-run/nginx.pid; lock_file run/nginx.lock;',
    `user ${userInfo().username};`,
  ])
    t.equal(await differences(text), '', text)
})

t.test('a reload waits until the sites have the single addresses of the pushed files', async t => {
  const any = { address: '0.0.0.0', port: 80 }
  const single = { address: '192.0.2.1', port: 80 }
  const compile = (sockets: object[]) =>
    writeFileSync(join(root, 'generation.json'), JSON.stringify({ sites: { sockets } }))
  for (const [before, after] of [
    [[any], [any, single]],
    [[any, single], [any]],
  ] as const) {
    const steps: string[] = []
    compile([...before])
    setTimeout(() => {
      compile([...after])
      steps.push('compiled')
    }, 20)
    await untilSitesFit(root, { http: 80, https: 443, address: null }, after)
    t.strictSame(steps, ['compiled'])
  }
})
