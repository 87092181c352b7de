/** The options of routing-headers-and-the-cache.md for buffering, headers and logs, on a real nginx. */
import { readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import type { Test } from 'tap'
import { hashPassword } from '../../../../src/sites/model/sites/passwords.ts'
import type { Site } from '../../../../src/sites/model/sites/site.ts'
import { succeed } from '../../certificates/sites.ts'
import { type Served, startServers } from '../served.ts'
import { StreamBackend } from './backend.ts'
import { testCors } from './cors.ts'
import { testLog, testRequestHeaders, testResponseHeaders } from './headers.ts'
import { testConnectionLimit, testDownloads, testUpgrades, testUploads } from './streams.ts'

const LOG_FORMAT = '$agent $status $request|$request_uri|$args|$arg_token|$http_referer'

const HEADERS_SITE: Site = {
  pool: 'echo',
  tls: 'off',
  forwardedFor: 'replace',
  headersFrom: { 'X-Request-Id': 'request-id' },
  requestHeadersFrom: {
    'X-Request-Id': 'request-id',
    'True-Client-IP': 'client-address',
    'X-Uri': 'uri',
    'X-Port': 'port',
    'X-Start': 'request-start',
    'X-Subject': 'client-certificate-subject',
  },
  rewriteLocation: { 'http://': 'https://', 'http://app:81/': '/$host/' },
  cookieFlags: { '*': ['secure'], id: ['samesite=lax'], plain: ['nosecure'] },
  logQuery: false,
  paths: [
    { path: '/logged', forwardedFor: 'append', logQuery: true, requestHeaders: { 'x-uri': '' } },
    { path: '/assets', pool: 'streams', cacheControl: 'max-age=600' },
    { path: '/down', pool: 'down' },
  ],
}

export async function testProxying(t: Test, gateway: Served): Promise<void> {
  const { app } = await startServers(t)
  const backend = await StreamBackend.start(t)
  const access = { service: { url: `http://${app}/check` } }
  const directory = dirname(gateway.save('www/proxying/index.html', 'file'))
  const log = await startLog(gateway)
  await gateway.write({
    'pool/echo': { servers: [{ address: app }] },
    'pool/streams': { servers: [{ address: backend.address }] },
    'pool/down': { servers: [{ address: `unix:${log}.sock` }] },
    'deny/127.0.0.10': {},
    'site/headers.example': HEADERS_SITE,
    'site/streams.example': streamsSite(access),
    'site/cors.example': corsSite(access, directory),
    'site/fastcgi.example': {
      directory,
      pool: 'down',
      protocol: 'fastcgi',
      tls: 'off',
      bufferRequests: false,
    },
  })
  await gateway.awaitCertificates(['streams.example'])
  await t.test('unbuffered uploads', t => testUploads(t, gateway, backend))
  await t.test('buffered responses', t => testDownloads(t, gateway, backend))
  await t.test('upgrades', t => testUpgrades(t, gateway))
  await t.test('concurrent requests', t => testConnectionLimit(t, gateway, backend))
  await t.test('request headers', t => testRequestHeaders(t, gateway))
  await t.test('response headers', t => testResponseHeaders(t, gateway))
  await t.test('CORS', t => testCors(t, gateway))
  await t.test('the access log', t => testLog(t, gateway, log))
}

function streamsSite(access: Site['access']): Site {
  return {
    pool: 'streams',
    tls: 'internal',
    bufferResponses: true,
    upgrades: ['tailscale-control-protocol', 'derp'],
    paths: [
      { path: '/upload', bufferRequests: false, upgrades: [] },
      { path: '/upload/guarded', access },
      { path: '/app', pool: 'echo' },
      { path: '/few', connectionsPerClient: 1 },
      { path: '/few/free', connectionsPerClient: false },
    ],
  }
}

function corsSite(access: Site['access'], directory: string): Site {
  const origins = ['https://app.example', 'https://*.app.example']
  return {
    pool: 'echo',
    tls: 'off',
    compress: false,
    cache: '10m',
    cors: { origins, credentials: true, exposeHeaders: ['ETag'] },
    paths: [
      { path: '/private', access: { users: { ann: hashPassword('secret') } } },
      { path: '/own', cors: { origins: [] } },
      {
        path: '/open',
        cors: { origins: ['*'], methods: ['PUT'], headers: ['Range'], maxAge: '1d' },
      },
      { path: '/open/in', access },
      { path: '/open/down', pool: 'down' },
      { path: '/open/file', directory },
    ],
  }
}

/** As an operator would, with a variable of their own. @returns its file */
async function startLog({ node }: Served): Promise<string> {
  const main = join(node.prefix, 'nginx.conf')
  const log = join(node.prefix, 'logs/visits.log')
  const lines = `map $http_user_agent $agent { logged logged; } log_format own '${LOG_FORMAT}'; access_log ${log} own;`
  writeFileSync(
    main,
    readFileSync(main, 'utf8').replace('access_log off;', () => lines),
  )
  await succeed([node], 'rules', 'compile')
  return log
}
