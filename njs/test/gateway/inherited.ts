/** The gateway in an nginx whose http {} is set up for other sites. */

import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import type { ServerResponse } from 'node:http'
import path from 'node:path'
import type { Test } from 'tap'
import { until } from '../../../scripts/lib/until.ts'
import { startMockEdgeCluster } from '../memory-reads/mock-edge-cluster.ts'
import { answerNotLeader, closeUnanswered } from './mock-agent.ts'
import {
  type MockCluster,
  showHeartbeatFiles,
  startMockCluster,
  startRelayOf,
} from './mock-cluster.ts'
import { request, send } from './raw-client.ts'

function directives(folder: string): string {
  return `
    proxy_cache_path ${folder}/theirs keys_zone=theirs:1m;
    proxy_cache theirs; proxy_cache_valid any 1h; proxy_cache_methods GET HEAD POST; proxy_cache_key $uri;
    proxy_cache_use_stale error timeout; proxy_cache_background_update on; proxy_cache_bypass $http_pragma;
    proxy_ignore_headers Cache-Control X-Accel-Redirect X-Accel-Buffering; proxy_hide_header X-Raft-Index;
    proxy_bind 127.0.0.2; proxy_http_version 1.0; proxy_method PATCH; proxy_set_header X-Consul-Token theirs;
    proxy_pass_request_headers off; proxy_pass_request_body off; proxy_request_buffering off;
    proxy_intercept_errors on; error_page 400 404 502 503 504 =200 /sorry; recursive_error_pages on;
    proxy_next_upstream error timeout non_idempotent; proxy_next_upstream_tries 1; proxy_next_upstream_timeout 1ms;
    proxy_connect_timeout 1ms; proxy_send_timeout 1ms; proxy_read_timeout 1ms; proxy_limit_rate 1;
    proxy_force_ranges on; proxy_ignore_client_abort on; proxy_redirect / /theirs/;
    expires 1h; gzip on; gzip_types *; gzip_min_length 1; ssi on; ssi_types *;
    charset koi8-r; charset_types *; override_charset on;
    sub_filter node theirs; sub_filter_types *; add_after_body /livez; addition_types *;
    mirror /raft; client_max_body_size 1; client_body_in_file_only on; subrequest_output_buffer_size 1;
    limit_conn_dry_run on; open_file_cache max=100; open_file_cache_valid 1h;
    add_header Strict-Transport-Security max-age=60;`
}

/** Adds directives to http {}. Its error pages then replace those of the gateway's own server. */
async function inherit({ nginx }: MockCluster, text: string): Promise<void> {
  const file = path.join(nginx.prefix, 'nginx.conf')
  const own = readFileSync(file, 'utf8').replace(/^ *error_page .*/m, '')
  writeFileSync(
    file,
    own.replace('http {', () => `http { ${text}`),
  )
  await nginx.reload()
}

const VALUE = 'node <!--# echo var="pid" -->'

export function inherited(t: Test): void {
  t.test('directives in http {} change neither requests nor answers', async t => {
    const cluster = await startMockCluster(t, '--agent-wait', '0')
    const { port, localAgent, agent1, agent2 } = cluster
    await inherit(cluster, directives(cluster.folder))
    const own = {
      'content-type': 'application/json',
      etag: '"7"',
      'x-raft-index': '7',
      location: '/a',
    }
    const asked = ['Accept-Encoding: gzip', 'Range: bytes=0-1', 'X-Consul-Token: mine']
    for (const target of ['/key/a', '/v1/kv/a', '/fsm/sql/query', '/v1/watch', '/readyz']) {
      for (const status of [200, 400, 504]) {
        localAgent.behaviour = (_, response) => {
          response.writeHead(status, { ...own, 'content-length': VALUE.length }).end(VALUE)
        }
        const { headers, ...answer } = await send(port, request('GET', target, ...asked))
        t.hasStrict(answer, { status, body: VALUE }, `${status} of ${target}`)
        t.hasStrict(Object.fromEntries(headers), own)
        t.notOk(headers.has('expires') || headers.has('cache-control'))
        t.match(localAgent.requests.at(-1), {
          method: 'GET',
          headers: { 'x-consul-token': 'mine' },
        })
      }
    }
    t.equal(localAgent.requests.length, 15, 'none is cached or mirrored')

    const body = 'x'.repeat(200_000)
    const post = () => send(port, request('POST', '/key', `Content-Length: ${body.length}`) + body)
    agent1.behaviour = (arrival, response) => {
      t.equal(response.socket?.remoteAddress, '127.0.0.1')
      cluster.setLeader(agent2)
      answerNotLeader(arrival, response)
    }
    const written = await post()
    t.equal(written.body, 'applied\n', 'a write follows the leader')
    t.ok(agent2.requests[0]?.body.toString() === body, 'with its whole body')
    t.ok(written.headers.has('strict-transport-security'), 'add_header applies')
    t.strictSame(readdirSync(path.join(cluster.nginx.prefix, 'tmp/body')), [])
    agent2.behaviour = closeUnanswered
    t.equal((await post()).status, 504)
    t.equal(agent2.requests.length, 2, 'an unanswered write is not repeated')

    await localAgent.stop()
    for (const target of ['/key/a', '/readyz']) {
      t.match(await send(port, request('GET', target)), { status: 503, body: /AGENT_DOWN/ })
    }
    await startRelayOf(t, cluster)
    agent2.behaviour = agent1.behaviour = (_, response) => response.end('relayed')
    const watch = () => send(port, request('GET', '/v1/watch'))
    await until('the relay answers', async () => (await watch()).body === 'relayed')
  })

  for (const hasSigns of [true, false]) {
    t.test(
      `in redirect mode a limit_conn in http {} counts writes, signs: ${hasSigns}`,
      async t => {
        const cluster = await startMockCluster(t, '--write-mode', 'redirect')
        const { localAgent, port } = cluster
        cluster.setLeader(localAgent)
        if (hasSigns) showHeartbeatFiles(t, cluster)
        const zone = 'limit_conn_zone $http_x_user zone=users:1m;'
        await inherit(cluster, `${zone} limit_conn users 1; limit_conn_status 429;`)
        const held: ServerResponse[] = []
        localAgent.behaviour = (_, response) => void held.push(response)
        const write = (user: string) => send(port, request('DELETE', '/key/a', `X-User: ${user}`))
        const writes = [write('ann'), write('bob')]
        await until('both writes wait', () => held.length === 2)
        t.equal((await write('ann')).status, 429)
        for (const response of held) response.end()
        t.match(await Promise.all(writes), [{ status: 200 }, { status: 200 }])
      },
    )
  }

  t.test('access rules in http {} protect reads and writes', async t => {
    const cluster = await startMockCluster(t)
    await inherit(cluster, 'satisfy any; deny all; auth_request /v1/cluster;')
    for (const method of ['GET', 'DELETE']) {
      t.equal((await send(cluster.port, request(method, '/key/a'))).status, 403, method)
    }
    t.equal(cluster.requestCount(), 0)
  })
}

export function inheritedByMemoryReads(t: Test): void {
  t.test('directives in http {} neither stop the copy nor change its answers', async t => {
    const cluster = await startMockEdgeCluster(t)
    const rules = 'satisfy any; allow 127.0.0.1; deny all; auth_request /v1/cluster;'
    await inherit(cluster, directives(cluster.folder) + rules)
    cluster.store.write(['a', 'node'])
    await cluster.untilCached()
    const { body, headers } = await cluster.read('a')
    t.equal(body, '{"a":"node"}')
    t.notOk(headers.has('expires'))
  })
}
