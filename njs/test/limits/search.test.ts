// tier: rest

/** The agent's rows and nginx's search together: they find the right limits, and read as much among 1,000 as among ten. */
import t from 'tap'
import { LIMIT } from '../../../agent/src/sites/limits/limit.ts'
import type { LimitIndex } from '../../../agent/src/types/njs-types.ts'
import credentialsOf from '../../src/limits/handlers/limit-credentials.ts'
import search from '../../src/limits/handlers/limit-search.ts'

Object.assign(globalThis, { njs: { version_number: 0x809 } })

function rowsOf(matches: readonly (readonly string[])[]): Map<string, string | null> {
  const compiler = LIMIT.compiler()
  for (const [at, match] of matches.entries())
    compiler.update(`${at}`, LIMIT.schema.parse({ rate: '1/s', match }))
  return new Map(compiler.compile({ all: () => new Map() }))
}

/** A request that meets the first condition on each thing. */
function requestFor(conditions: readonly string[]): NginxHTTPRequest {
  const all = (thing: string) =>
    conditions.flatMap(text => (text.startsWith(thing) ? [text.slice(thing.length)] : []))
  const headers = all('header:').map(text => text.split('='))
  const request = {
    uri: all('path:')[0]?.replace('*', 'x') ?? '/',
    rawHeadersIn: headers,
    rawVariables: {
      args: Buffer.from(all('query:').join('&')),
      http_cookie: Buffer.from(all('cookie:').join('; ')),
    },
    variables: {
      host: all('host:')[0]?.replace('*', 'www') ?? 'other.example',
      request_method: all('method:')[0] ?? 'GET',
      ...Object.fromEntries(headers.map(([name, value]) => [`http_${name}`, value])),
    },
  }
  return request as unknown as NginxHTTPRequest
}

function find(rows: Map<string, string | null>, conditions: readonly string[]) {
  const read = { rows: 0, bytes: 0 }
  const row = (name: string): string | undefined => {
    read.rows++
    read.bytes += rows.get(name)?.length ?? 0
    return rows.get(name) ?? undefined
  }
  const found = search(requestFor(conditions), JSON.parse(row('limit#') ?? '') as LimitIndex, row)
  return { ...read, ids: found.map(limit => limit[7]).sort() }
}

const several = (count: number, textOf: (at: number) => string) =>
  Array.from({ length: count }, (_, at) => textOf(at))
const FAMILIES: Readonly<Record<string, (at: number) => string[]>> = {
  hosts: at => [`host:h${at}.example`],
  wildcards: at => [`host:*.h${at}${'.example'.repeat(1 + (at % 3))}`],
  paths: at => [`path:/api/v1/${at}/${'x'.repeat(at % 60)}`],
  prefixes: at => [`path:/p${at}-*`],
  'values of a header': at => [`header:plan=${at}`],
  'names of headers': at => [`header:h${at}=1`],
  'names of cookies': at => [`cookie:c${at}=1`],
  'names of parameters': at => [`query:q${at}=1`],
  'one host, path and method': at => [
    'host:a.example',
    'path:/api',
    'method:POST',
    `query:user=${at}`,
  ],
  'a grid': at => [`host:h${at % 32}.example`, `path:/p${at >> 5}`],
  'many combinations': at => [
    ...several(20, n => `host:h${n}.example`),
    ...several(20, n => `path:/${at}/${n}`),
  ],
}
const pure = Object.values(FAMILIES).slice(0, 9)

for (const [name, matchOf] of Object.entries({
  ...FAMILIES,
  mixed: (at: number) => pure[at % 9]?.(at) ?? [],
})) {
  t.test(name, async t => {
    const matches = Array.from({ length: 1_000 }, (_, at) => matchOf(at))
    const rows = rowsOf(matches)
    const results = matches.map(match => find(rows, match))
    t.strictSame(
      results.map(({ ids }) => ids.join()),
      matches.map((_, at) => `${at}`),
      'each request finds its limit',
    )
    const other = find(rows, ['path:/api/v1/other', 'query:a=1', 'cookie:a=1', 'header:a=1'])
    t.strictSame(other.ids, [])
    const all = [...results, other]
    t.ok(Math.max(...all.map(each => each.rows)) <= 16, 'few rows')
    t.ok(Math.max(...all.map(each => each.bytes)) <= 2_500, 'short rows')
  })
}

t.test('limits within others, and on a missing field, are found once', async t => {
  const rows = rowsOf([
    [],
    ['path:/a'],
    ['path:/a/b', 'path:/a'],
    ['path:/a/b/c'],
    ['path:/'],
    ['query:key='],
    ['path:/a/é'],
    ['path:/ab'],
  ])
  t.strictSame(find(rows, ['path:/a/b/c/d']).ids, [...'012345'])
  t.strictSame(find(rows, ['path:/a;v=1/é', 'query:key=1']).ids, [...'01246'])
})

t.test('the key that Authorization names', async t => {
  const cases = [
    ['Bearer 12:a=b', '12:a=b'],
    ['bearer  real junk', 'real,junk'],
    ['bare-token==', 'bare-token=='],
    ['Basic YTpiYx', 'YTpiYw=='],
    ['Token abc', 'abc'],
    ['Token token="abc", nonce="1"', 'abc'],
    ['OAuth abc', 'abc'],
    ['OAuth realm="", oauth_consumer_key="%61pp", oauth_token="", oauth_nonce="1"', 'app'],
    ['AWS AKID:c2ln=', 'AKID'],
    ['SharedKey account:c2ln==', 'account'],
    ['AWS4-HMAC-SHA256 Credential=AKID/20260101/eu/s3/aws4_request,Signature=1', 'AKID'],
    ['HMAC-SHA256 Credential=id&SignedHeaders=host&Signature=1', 'id'],
    ['Signature keyId="k\\ey",algorithm="hs2019",signature="c2ln"', 'key'],
    ['sig1=("@method");created=1;keyid="key"', 'key'],
    [`Digest username*=UTF-8''J%C3%A4s, nonce="1"`, 'Jäs'],
    ['Hawk id="junk", ID = real, mac="1"', 'junk,real'],
    ['EG1-HMAC-SHA256 client_token=c;access_token=a;nonce=1;signature=2', 'a'],
    ['Custom nonce="1", sig="2"', ''],
    ['HMAC 0a1b2c', ''],
    ['Negotiate YIIC', ''],
  ]
  t.strictSame(
    cases.map(([header = '']) => [header, [...new Set(credentialsOf(header))].join()]),
    cases,
  )
})
