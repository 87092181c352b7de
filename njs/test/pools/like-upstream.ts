/** Sends the requests of upstream-table.ts to a pool and to an upstream block, on each way. Import it inside `withEdgeNginx`. */
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import http2 from 'node:http2'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import type { Test } from 'tap'
import { run } from '../../../agent/test/cli/harness.ts'
import { launchCompiler } from '../../../scripts/lib/compiler-server.ts'
import { until } from '../../../scripts/lib/until.ts'
import { type AgentNode, startAgentCluster } from '../gateway/agent-cluster.ts'
import { ENGINE, freePort, temporaryFolder } from '../gateway/mock-cluster.ts'
import { send } from '../gateway/raw-client.ts'
import { startProtocolServers } from './protocol-servers.ts'
import { type Form, ROWS, type Row } from './upstream-table.ts'

const MANUAL = readFileSync(
  new URL('../../../agent/docs/topics/your-own-nginx.md', import.meta.url),
  'utf8',
)
/** What an operator writes to get the headers of pool.conf. */
const HEADERS = `proxy_http_version 1.1; proxy_set_header Host $http_host; proxy_set_header X-Real-IP $remote_addr;
  proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for; proxy_set_header X-Forwarded-Proto $scheme;
  proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $raft_pool_conn;`

function serversOf(port: number, certificate: string, hasLast: boolean): string[] {
  const snippet = (name: string): string => `include snippets/raft-nginx/${name}.conf;`
  const plain: Form = {
    certificate,
    usual: (pool = 'web') => `proxy_pass http://${pool};`,
    own: (pool, line) => line.replace('@', pool),
    fallback: upstream => `proxy_pass http://${upstream};`,
  }
  const pooled: Form = {
    certificate,
    usual: (pool = 'web') => `set $raft_pool ${pool}; ${snippet('pool')}`,
    own: (pool, line) =>
      `set $raft_pool ${pool}; ${snippet('pool-choice')} ${line.replace('@', () => '$raft_pool_pass')}`,
    fallback: upstream =>
      `set $raft_pool none; set $raft_pool_fallback ${upstream}; ${snippet('pool')}`,
  }
  return ROWS.flatMap(({ isLast, server = form => `location / { ${form.usual()} }` }, at) => {
    if (isLast && !hasLast) return []
    const head = (side: string) =>
      `listen 127.0.0.1:${port}; http2 on; server_name ${side}${at}.test;`
    return [
      `server { ${head('plain')} ${HEADERS} ${server(plain)} }`,
      `server { ${head('pool')} ${snippet('rules-base')} ${server(pooled)} }`,
    ]
  })
}

async function call(port: number, host: string): Promise<string> {
  const session = http2.connect(`http://127.0.0.1:${port}`)
  const stream = session.request({ ':method': 'POST', ':authority': host, te: 'trailers' })
  let status: unknown
  stream.on('trailers', trailers => (status = trailers['grpc-status'])).end('call')
  const [head] = await once(stream, 'response')
  const body = await text(stream).finally(() => session.close())
  return `${head[':status']} ${body} ${status}`
}

/** `STATUS LOCATION BODY`, with `HOST` in place of the host name. */
async function ask(port: number, host: string, request: string, more: string[]): Promise<string> {
  if (request === 'GRPC') return call(port, host)
  const [head = '', body = ''] = request
    .replace('HOST', host)
    .replace('PORT', `${port}`)
    .replace('ONCE', randomUUID())
    .split('\n\n')
  const [first, ...given] = head.split('\n')
  const usual = [`Host: ${host}`, 'Connection: close'].filter(
    line => !head.includes(line.slice(0, 5)),
  )
  const lines = [`${first} HTTP/1.1`, ...usual, ...given, ...more]
  const answer = await send(port, `${lines.join('\r\n')}\r\n\r\n${body}`)
  const content = answer.body.replace(/^[0-9a-f]+\r\n|\r\n0\r\n\r\n$/g, '').replaceAll('\r\n', '')
  return [answer.status, answer.headers.get('location'), content]
    .filter(Boolean)
    .join(' ')
    .replaceAll(host, 'HOST')
}

async function compare(t: Test, port: number, row: Row): Promise<void> {
  const { name, requests, gives, differs, isRetried } = row
  const answers = async (side: string, drops = false): Promise<string> => {
    const all: string[] = []
    for (const request of requests) {
      const more = drops ? [`X-Drop-Once: ${randomUUID()}`] : []
      all.push(await ask(port, `${side}${ROWS.indexOf(row)}.test`, request, more))
    }
    return all.join('\n')
  }
  const plain = await answers('plain')
  t.match(plain, gives, `${name}: the upstream block`)
  if (differs) t.match(await answers('pool'), differs[0], `${name} differs as the manual says`)
  else t.equal(await answers('pool'), plain, name)
  if (isRetried) t.equal(await answers('pool', true), plain, `${name}, at the second attempt`)
}

export async function compareWithUpstream(t: Test): Promise<void> {
  for (const { differs } of ROWS) if (differs) t.ok(MANUAL.includes(differs[1]), differs[1])
  const { certificate, pools } = await startProtocolServers(t)
  const port = await freePort()
  const cache = temporaryFolder(t)
  const site = (hasLast: boolean): string =>
    [
      ENGINE.includes('qjs') ? 'js_engine qjs;' : '',
      `proxy_cache_path ${cache} keys_zone=compared:1m use_temp_path=off;`,
      ...Object.entries(pools).map(([name, servers]) => {
        const avoid = name === 'web' ? ' max_fails=0' : ''
        return `upstream ${name} { ${servers.map(server => `server ${server}${avoid};`).join(' ')} }`
      }),
      ...serversOf(port, certificate, hasLast),
    ].join('\n')
  const sites = () => new Map([['site.conf', site(true)]])
  const { nodes } = await startAgentCluster(t, { nodes: 1, workers: [1], sites })
  const { httpPort, place, prefix, nginx } = nodes[0] as AgentNode
  const cli = (...words: string[]) => run(['-e', `http://127.0.0.1:${httpPort}`, ...words])
  const compareAll = (way: string, rows: readonly Row[]) =>
    t.test(way, async t => {
      for (const row of rows) await compare(t, port, row)
    })
  const untilStatus = (status: number) =>
    until(`the pool gives ${status}`, async () =>
      (await ask(port, 'pool0.test', 'GET /', [])).startsWith(`${status}`),
    )
  for (const [name, servers] of Object.entries(pools).reverse())
    await cli('pool', 'set', name, ...servers)
  await untilStatus(200)
  await compareAll(
    'without a generation',
    ROWS.filter(row => !row.needsGeneration),
  )

  writeFileSync(join(prefix, 'sites/site.conf'), site(false))
  const usual = ROWS.filter(row => !row.isLast)
  const compiler = await launchCompiler(place)
  t.teardown(() => compiler.end())
  const compile = async (): Promise<void> => {
    let last = ''
    await until('nginx runs a generation', async () => {
      const { code, stdout, stderr } = await cli('rules', 'compile')
      last = stdout + stderr
      return code === 0
    }).catch(error => Promise.reject(new Error(`${error}: ${last}`)))
  }
  await compile()
  await compareAll('on the compiled way', usual)

  // The generation cannot give these statuses in this order.
  await cli('rules', 'off', 'pool', 'web')
  await untilStatus(503)
  await cli('pool', 'set', 'web', ...pools.web.toReversed())
  await untilStatus(200)
  await compareAll('on the live way', usual)

  writeFileSync(join(prefix, 'sites/site.conf'), site(true))
  await compile()
  await compareAll('compiled without expressions', ROWS)
  t.notMatch(nginx.log('error'), /js exception|\[alert\]/)
}
