/** The configuration of a generated site, and the servers behind it. */
import { createServer } from 'node:net'
import { listen } from '../../../agent/src/lib/os/sockets.ts'
import { freePort, type TestScope } from '../gateway/mock-cluster.ts'
import type { Block, Site, Step } from './case.ts'

export const BACKENDS = ['a', 'b', 'c', 'd'] as const
export const BLOCKS_MAX = 2

/** What a location knows after the snippets. It is the body of a page, or a backend returns it. */
const SEEN = '$raft_allowed|$raft_cache_generation'

/**
 * Each backend answers with its name and with the request's `X-Seen`. `own` is the operator's upstream.
 * @returns the address for a name; nothing listens at that of `dead`
 */
export async function startBackends(t: TestScope): Promise<(name: string) => string> {
  const ports = new Map([['dead', await freePort()]])
  for (const name of [...BACKENDS, 'own']) {
    // Node's HTTP server refuses some paths that nginx passes on.
    const server = createServer(socket => {
      let head = ''
      socket
        .unref()
        .on('error', () => {})
        .setEncoding('latin1')
        .on('data', (chunk: string) => {
          head += chunk
          if (!head.endsWith('\r\n\r\n')) return
          const body = `${name}|${/^X-Seen: (.*)/m.exec(head)?.[1]}`
          const response = `HTTP/1.1 200 OK\r\nX-Upstream: upstream\r\nContent-Length: ${body.length}\r\n\r\n${body}`
          head = ''
          socket.write(response, 'latin1')
        })
    })
    const port = await freePort()
    await listen(server, { host: '127.0.0.1', port })
    t.teardown(() => void server.close())
    ports.set(name, port)
  }
  return name => `127.0.0.1:${ports.get(name)}`
}

const include = (name: string) => `include snippets/raft-nginx/${name}.conf;`
const includes = (steps: readonly Step[]) => steps.map(step => include(`rules-${step}`))
const ownHeader = (level: string) => `add_header X-Own ${level} always;`

function contentOf({ content, capture }: Block): string[] {
  const seen = `${SEEN}|${capture === 'none' ? '' : '$1'}`
  if (content === 'page') return [`return 200 "page|${seen}";`]
  // A `set`, because the maps in the headers of a proxied request may run expressions.
  const tell = [`set $seen "${seen}";`, 'proxy_set_header X-Seen $seen;']
  if (content === 'proxy') return [...tell, 'proxy_pass http://own;']
  const pool = 'set $raft_pool $http_x_pool;'
  if (content === 'pool-choice') {
    return [pool, include('pool-choice'), ...tell, 'proxy_pass http://$raft_pool_pass;']
  }
  const fallback = content === 'fallback' ? ['set $raft_pool_fallback own;'] : []
  return [pool, ...fallback, include('pool'), ...tell]
}

function blockText(block: Block, port: number): string {
  const { steps, ownHeaders, capture, mergeSlashes } = block
  const location = [
    ...(steps === 'all' ? [] : includes(steps.location)),
    ...(ownHeaders.includes('location') ? [ownHeader('location')] : []),
    ...contentOf(block),
  ]
  const server = [
    `listen 127.0.0.1:${port};`,
    ...(capture === 'server' ? ['server_name ~^(.)(.*)$;'] : []),
    ...(mergeSlashes ? [] : ['merge_slashes off;']),
    ...(steps === 'all' ? [include('rules')] : [include('rules-base'), ...includes(steps.server)]),
    ...(ownHeaders.includes('server') ? [ownHeader('server')] : []),
    `location ${capture === 'location' ? '~ ^/(\\w*)' : '/'} { ${location.join(' ')} }`,
  ]
  return `server {\n  ${server.join('\n  ')}\n}`
}

/** Takes the rows of these kinds out of nginx's memory, or without kinds puts all back. Returns the row `#versions`. */
const HIDING_SCRIPT = `function hide(r) {
  const rows = ngx.shared.raft_rules
  const kinds = r.args.kinds ? r.args.kinds.split(',') : []
  rows.keys(1e6).forEach(name => {
    const isHidden = name[0] === '!'
    if (kinds.length === 0 ? !isHidden : !kinds.some(kind => name.startsWith(kind))) return
    rows.set(isHidden ? name.slice(1) : '!' + name, rows.get(name))
    rows.delete(name)
  })
  r.return(200, rows.get('#versions'))
}
export default { hide }
`

/** The files of a server for the test itself. `/hide` needs shared memory; other paths lead to a pool. */
export function toolFiles(port: number, folder: string): ReadonlyMap<string, string> {
  const servers = `server {
  listen 127.0.0.1:${port};
  ${include('rules-base')}
  js_import tool from ${folder}/tool.js;
  location = /hide { js_content tool.hide; }
  location / { set $raft_pool $http_x_pool; ${include('pool')} }
}`
  return new Map([
    ['tool.conf', servers],
    ['tool.js', HIDING_SCRIPT],
  ])
}

/** @param ports one for each block */
export function siteText(site: Site, ports: readonly number[], ownUpstream: string): string {
  return [
    'set_real_ip_from 127.0.0.1; real_ip_header X-Address; absolute_redirect off;',
    `upstream own { server ${ownUpstream}; }`,
    'map $http_x_account $raft_account { default $http_x_account; }',

    'map $http_x_tier $tier { default $http_x_tier; }',
    ...(site.ownHeader ? [ownHeader('http')] : []),
    ...(site.openFileCache ? ['open_file_cache max=100; open_file_cache_errors on;'] : []),
    ...site.blocks.map((block, at) => blockText(block, ports[at] ?? 0)),
  ].join('\n')
}
