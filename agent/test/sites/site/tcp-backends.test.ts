// tier: rest

import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import t from 'tap'
import { type TcpTarget, tcpBackendFault } from '../../../src/sites/site/checks/tcp-backends.ts'
import { BACKENDS } from './tcp-servers.ts'

type Kind = keyof typeof BACKENDS

const addresses = new Map<string, string>()
for (const [kind, serve] of Object.entries(BACKENDS)) {
  const server = createServer(socket => serve(socket.on('error', () => {})))
  await once(server.listen(0, '127.0.0.1').unref(), 'listening')
  addresses.set(kind, `127.0.0.1:${(server.address() as AddressInfo).port}`)
}

function target(kind: Kind, proxyProtocol = false, check: object | null = { path: 'tcp' }) {
  const pool = { servers: [{ address: addresses.get(kind), state: 'up' }], check }
  return { site: { tcp: 5432, proxyProtocol }, pool } as unknown as TcpTarget
}

t.test('backends that accept connections, but would fail each session', async t => {
  const turnOn = (kind: Kind) => [target(kind), target(kind, true)] as const
  const turnOff = (kind: Kind) => [target(kind, true), target(kind)] as const
  const cases: readonly (readonly [string, readonly [TcpTarget, TcpTarget], RegExp])[] = [
    ['PROXY to PostgreSQL', turnOn('postgres'), /does not accept/],
    ['PROXY to HTTP', turnOn('http'), /does not accept/],
    ['PROXY to SSH', turnOn('ssh'), /does not accept/],
    ['PROXY to Redis', turnOn('redis'), /does not accept/],
    ['a new site', [{ site: null, pool: null }, target('http', true)], /does not accept/],
    ['a new backend', [target('proxied', true), target('ssh', true)], /does not accept/],
    ['PROXY where it is optional', turnOn('mariadb'), /^none$/],
    ['PROXY where it is required', turnOn('proxied'), /^none$/],
    ['PROXY to a server that responds and closes', turnOn('whoami'), /^none$/],
    ['--no-check', [target('ssh'), target('ssh', true, null)], /^none$/],
    ['no PROXY where it is required', turnOff('proxied'), /closes connections without/],
    ['no PROXY to PostgreSQL', turnOff('postgres'), /^none$/],
    ['another kind', [target('mariadb'), target('ssh')], /is an SSH server, .* a MySQL server/],
    ['no change', [target('http'), target('http')], /^none$/],
  ]
  const faults = await Promise.all(cases.map(([, change]) => tcpBackendFault(...change)))
  for (const [at, [name, , fault]] of cases.entries())
    t.match(faults[at]?.message ?? 'none', fault, name)
})
