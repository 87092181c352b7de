/** The options that change headers, and the access log. */
import { readFileSync } from 'node:fs'
import type { Test } from 'tap'
import { until } from '../../../../../scripts/lib/until.ts'
import type { Served } from '../served.ts'

const SITE = 'http://headers.example'

export async function testRequestHeaders(t: Test, gateway: Served): Promise<void> {
  const forged = [
    'X-Forwarded-For',
    'Forwarded',
    'X_Forwarded_Port',
    'Client-IP',
    'X_Request_Id',
    'X-Subject',
  ]
  const visit = {
    from: '127.0.0.9',
    headers: Object.fromEntries(forged.map(name => [name, 'forged'])),
  }
  const page = await gateway.visit(`${SITE}/a%0D%0Ab?c`, visit)
  const { headers } = JSON.parse(page.body)
  t.notMatch(page.body, 'forged')
  t.hasStrict(headers, {
    'x-forwarded-for': '127.0.0.9',
    'true-client-ip': '127.0.0.9',
    'x-uri': '/a%0D%0Ab?c',
    'x-port': '80',
    'x-request-id': page.headers['x-request-id'],
  })
  t.match(headers, { 'x-request-id': /^[0-9a-f]{32}$/, 'x-start': /^t=\d{10}\.\d{3}$/ })
  const other = await gateway.seen(`${SITE}/logged`, visit)
  t.equal(other.headers['x-forwarded-for'], 'forged, 127.0.0.9', 'a path that appends')
  t.equal(other.headers['x-uri'], undefined, 'and removes a header')
}

export async function testResponseHeaders(t: Test, gateway: Served): Promise<void> {
  const replied = async (name: string, value: string): Promise<string> => {
    const { headers } = await gateway.visit(SITE, { headers: { [`Reply-${name}`]: value } })
    return String(headers[name])
  }
  t.equal(await replied('location', 'http://a.example/b'), 'https://a.example/b')
  t.equal(await replied('location', 'http://app:81/b'), '/$host/b', 'the longest start wins')
  t.equal(await replied('location', '/b?to=http://a'), '/b?to=http://a')
  t.equal(await replied('set-cookie', 'id=1; SameSite=None'), 'id=1; SameSite=Lax; Secure')
  t.equal(await replied('set-cookie', 'plain=1; Secure'), 'plain=1')
  t.equal(await replied('set-cookie', 'other=1'), 'other=1; Secure')
  for (const [path, expected] of [
    ['/assets/a', 'max-age=600'],
    ['/assets/missing', 'no-store'],
  ] as const)
    t.equal((await gateway.visit(SITE + path)).headers['cache-control'], expected, path)
}

/** @param file with lines of the format in all.ts */
export async function testLog(t: Test, gateway: Served, file: string): Promise<void> {
  const headers = { Referer: 'https://a.example/p?token=r', 'User-Agent': 'logged' }
  const paths = ['/a?token=1', '/down?token=2', '/logged?token=3', '/plain']
  for (const path of paths) await gateway.visit(SITE + path, { headers })
  await gateway.visit(`${SITE}/a?token=4`, { headers, from: '127.0.0.10' })
  const lines = (): string[] => readFileSync(file, 'utf8').match(/(?<=^logged ).*/gm) ?? []
  await until('all are logged', () => lines().length > paths.length)
  t.strictSame(lines().sort(), [
    '200 GET /a HTTP/1.1|/a|||https://a.example/p',
    '200 GET /logged?token=3 HTTP/1.1|/logged?token=3|token=3|3|https://a.example/p?token=r',
    '200 GET /plain HTTP/1.1|/plain||-|https://a.example/p',
    '403 GET /a HTTP/1.1|/a|||https://a.example/p',
    '502 GET /down HTTP/1.1|/down|||https://a.example/p',
  ])
}
