/** The cases of served.process.ts in which sites write their own access logs. The gateway has 1 MiB for them. */
import { existsSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import type { Test } from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { runNginx } from '../../../src/nginx/nginx-binary.ts'
import { NGINX } from '../../nginx-program.ts'
import { exchange } from './listeners/raw-client.ts'
import type { Served } from './served.ts'

const SITE = { tls: 'off', pool: 'app' } as const
const ODD = '"a" \\n \\ $host\t} é 😀'

function folderOf({ node }: Served, name: string): string {
  return join(node.directory, 'compiled/logs', name)
}

/** Of all its files. @throws TypeError unless they are UTF-8 */
function linesOf(folder: string): string[] {
  const names = readdirSync(folder).filter(name => name.startsWith('access.log'))
  const bytes = Buffer.concat(names.map(name => readFileSync(join(folder, name))))
  return new TextDecoder('utf8', { fatal: true }).decode(bytes).split('\n').slice(0, -1)
}

export async function logFormats(t: Test, gateway: Served): Promise<void> {
  await gateway.write({
    'site/json.example': { ...SITE, accessLog: 'json' },
    'site/*.logs.example': { ...SITE, accessLog: 'combined', logQuery: false },
  })
  const { node, ports } = gateway
  const headers = Buffer.concat([
    Buffer.from(`Host: json.example\r\nUser-Agent: ${ODD}\r\nReferer: é`),
    Buffer.from([0xff, 0x41, 0xc3]),
    Buffer.from('/end\r\n\r\n'),
  ])
  const request = Buffer.concat([Buffer.from('GET /a"b?c=d HTTP/1.0\r\n'), headers])
  await exchange({ addresses: [node.host], port: ports.http, request })
  await gateway.visit('http://www.logs.example/page?token=secret')
  const json = folderOf(gateway, 'json.example')
  const combined = folderOf(gateway, '_.logs.example')
  const lineWith = (folder: string, text: string) =>
    until('it is logged', () => linesOf(folder).find(line => line.includes(text)))
  t.hasStrict(JSON.parse(await lineWith(json, 'c=d')), {
    host: 'json.example',
    method: 'GET',
    uri: '/a"b?c=d',
    status: 200,
    backend_status: '200',
    user: '',
    user_agent: ODD,
    referer: 'é\uFFFD/end',
  })
  t.match(
    await lineWith(combined, '/page'),
    /^[\d.]+ - - \[.+\] "GET \/page HTTP\/1.1" 200 \d+ "-" "-"$/,
  )
}

export async function logRotation(t: Test, gateway: Served): Promise<void> {
  const folder = folderOf(gateway, 'json.example')
  const sent: string[] = []
  const visit = async (headers = {}) => {
    sent.push(`/turn/${sent.length}`)
    await gateway.visit(`http://json.example${sent.at(-1)}`, { headers })
  }
  // Each round fills a file, and requests go on while the compiler rotates it.
  for (const age of [1, 2]) {
    for (let turn = 0; turn < 16; turn++) await visit({ 'User-Agent': 'a'.repeat(7_000) })
    await until('it is rotated', async () => {
      await visit()
      return existsSync(join(folder, `access.log.${age}`))
    })
  }
  await until('nginx writes to the new file', async () => {
    await visit()
    return readFileSync(join(folder, 'access.log')).length > 0
  })
  const logged = () =>
    linesOf(folder)
      .map(line => JSON.parse(line).uri)
      .filter(uri => uri.startsWith('/turn/'))
  await until('the last request is logged', () => logged().includes(sent.at(-1)))
  t.strictSame(logged().sort(), sent.sort())
}

export async function deletedLogs(t: Test, gateway: Served): Promise<void> {
  const { prefix } = gateway.node
  const folder = folderOf(gateway, 'json.example')
  rmSync(join(folder, '..'), { recursive: true })
  t.ok(
    runNginx(NGINX, ['-t', '-p', prefix, '-c', join(prefix, 'nginx.conf')]).ok,
    'nginx would start',
  )
  await until('the log is back', async () => {
    await gateway.visit('http://json.example/again')
    return existsSync(folder) && linesOf(folder).some(line => line.includes('/again'))
  })
}
