import type { SiteSpec } from '../../src/sites/model/sites/site.ts'

/** Text that a shell would act on. */
export const AWKWARD = `it's "$(false)" \`a\` $HOME; * -x`

export const WHOLE_SITE: SiteSpec = {
  aliases: ['www.whole.example', '*.cdn.whole.example'],
  tls: 'internal',
  keepHttp: true,
  to: ['127.0.0.1:1', '127.0.0.1:2*3'],
  backup: ['127.0.0.1:3'],
  check: '/health?deep=1',
  balance: 'least-conn',
  slowStart: '30s',
  access: {
    deny: ['203.0.113.0/24'],
    users: { ann: '$apr1$saltsalt$yAAkm4libquA.ZWLHbSBq/' },
    service: { url: 'http://127.0.0.1:4/verify', headers: ['Remote-User'], signIn: '/login' },
  },
  headers: { 'X-Note': AWKWARD, 'X-Empty': '' },
  requestHeaders: { 'X-From': 'page' },
  bodySize: '20m',
  timeout: '90s',
  connectTimeout: '3s',
  compress: false,
  cache: '10m',
  credentialHeaders: ['X-Customer-Key'],
  cacheShared: false,
  serveScripts: true,
  limits: [{ rate: '100/s' }, { rate: '10/m', burst: 5, by: 'cookie:id', path: '/login' }],
  maintenance: { on: false, page: `<h1>${AWKWARD}</h1>\n<p>Soon</p>\n`, except: ['/health'] },
  reason: AWKWARD,
  paths: [
    {
      path: '/api',
      strip: true,
      to: ['127.0.0.1:5'],
      check: false,
      protocol: 'https',
      serverTls: { name: 'api.internal', verify: false },
    },
    { path: '/old', exact: true, redirect: '/new', status: 302, keepPath: true },
    { path: '/public', access: {}, cache: true },
  ],
}
