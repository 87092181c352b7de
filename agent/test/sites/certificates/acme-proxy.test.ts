// tier: rest

/** Orders read `HTTPS_PROXY` as backups do. The proxy here notes each CONNECT, and refuses it. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import t from 'tap'
import { NETWORK_VARIABLES } from '../../../src/lib/os/network-variables.ts'
import { AcmeClient } from '../../../src/sites/certificates/acme.ts'

t.test('the proxy gets the decoded password, and needs no scheme', async t => {
  const seen: string[] = []
  const proxy = createServer().on('connect', ({ url, headers }, socket) => {
    seen.push(`${url} ${Buffer.from(headers['proxy-authorization']?.slice(6) ?? '', 'base64')}`)
    socket.end('HTTP/1.1 407 Proxy Authentication Required\r\nContent-Length: 0\r\n\r\n')
  })
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  const before = { ...process.env }
  t.teardown(() => {
    proxy.close()
    delete process.env.HTTPS_PROXY
    Object.assign(process.env, before)
  })
  for (const name of NETWORK_VARIABLES) delete process.env[name]
  const address = `127.0.0.1:${(proxy.address() as AddressInfo).port}`
  const authority = { directory: 'https://ca.test/dir', email: null, ca: null }
  for (const value of [`http://ann:p%40ss@${address}`, address]) {
    process.env.HTTPS_PROXY = value
    await t.rejects(
      new AcmeClient({ authority, key: '', signal: AbortSignal.timeout(20_000) }).directory(),
      {
        message: `cannot reach https://ca.test/dir: the user or password in HTTPS_PROXY was refused (through the proxy ${address})`,
      },
    )
  }
  t.strictSame(seen, ['ca.test:443 ann:p@ss', 'ca.test:443 '])
})
