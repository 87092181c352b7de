/** What is asked of a pool and of a plain upstream block. Each row has a server of its own for both. */
import type { startProtocolServers } from './protocol-servers.ts'

type Servers = Awaited<ReturnType<typeof startProtocolServers>>

/** The lines of a location that pass requests on, in the form for a pool or for an upstream block. */
export interface Form {
  /** pool.conf, or `proxy_pass` */
  usual(pool?: keyof Servers['pools']): string
  /** @param line has `@` in place of the pool */
  own(pool: keyof Servers['pools'], line: string): string
  /** a pool that does not exist, with this fallback */
  fallback(upstream: keyof Servers['pools']): string
  /** a file that has the certificate of shop.internal */
  readonly certificate: string
}

export interface Row {
  readonly name: string
  /** default: one location with `usual` */
  readonly server?: (form: Form) => string
  /** each `METHOD TARGET`, then header lines, then an empty line and the body; `GRPC` for a call */
  readonly requests: readonly string[]
  /** matches all responses of the upstream block, joined by line breaks */
  readonly gives: RegExp
  /** the requests are sent again to servers that drop the first attempt */
  readonly isRetried?: true
  readonly needsGeneration?: true
  /** It changes how the whole generation works, so its servers are added last. */
  readonly isLast?: true
  /** what the pool gives instead, and the words of your-own-nginx.md that say so */
  readonly differs?: readonly [gives: RegExp, manual: string]
}

const get = (...targets: string[]): string[] => targets.map(target => `GET ${target}`)
const times = (count: number, request: string): string[] => Array(count).fill(request)
const withBody = (method: string, body: string): string =>
  `${method} /\nContent-Length: ${body.length}\n\n${body}`
const at = (lines: (form: Form) => string) => (form: Form) => `location / { ${lines(form)} }`
const verified = ({ certificate }: Form, name: string): string =>
  `proxy_ssl_server_name on; proxy_ssl_name ${name}; proxy_ssl_verify on; proxy_ssl_trusted_certificate ${certificate};`
const HTTPS =
  'proxy_http_version 1.1; proxy_set_header Connection ""; proxy_set_header Host a; proxy_pass https://@;'
const SPOOFED = 'GET /\nX-Remote-User: root\nX-Tenant: other'
const PAGE = 'location = /page { return 200 page; }'

export const ROWS: readonly Row[] = [
  {
    name: 'safe methods',
    requests: ['GET /', 'HEAD /', 'OPTIONS /'],
    gives: /OPTIONS/,
    isRetried: true,
  },
  {
    name: 'methods with bodies',
    requests: [
      ...['POST', 'PUT', 'PATCH', 'DELETE', 'PROPFIND'].map(method => withBody(method, 'a\xff')),
      withBody('POST', 'large'.repeat(100_000)),
      'POST /\nTransfer-Encoding: chunked\n\n2\r\nab\r\n0\r\n\r\n',
      'POST /\nExpect: 100-continue\nContent-Length: 1\n\na',
    ],
    gives: /^(?:200 .*"body":"\w+".*\n?){8}$/,
  },
  {
    name: 'spellings of a target',
    requests: get(
      '/a%2Fb?q=%20+&r',
      '//a//b',
      '/a/../b/./c%2f',
      '/%FF%2F',
      '/%c3%a4',
      '/%61',
      '/a;b=c',
      '/a?',
      '/a|b',
      '/a%3Fb',
      '/a/.',
    ),
    gives: /"\/a%2Fb\?q=%20\+&r".*"\/%FF%2F"/s,
    isRetried: true,
  },
  {
    name: 'Host',
    requests: [':8080', ':443', ''].map(port => `GET /\nHost: HOST${port}`),
    gives: /"host":"HOST:8080"/,
    differs: [/"HOST:8080".*"HOST:443".*"host":"HOST"/s, 'with the port that the client has named'],
  },
  {
    name: 'captures beside a Host with a port',
    server: form => `location ~ ^/(\\w+) { ${form.usual()} add_header Location /$1; }`,
    requests: ['GET /abc\nHost: HOST:8080'],
    gives: /^200 \/abc .*HOST:8080/,
    isLast: true,
  },
  {
    name: "the server's headers",
    server: form =>
      `proxy_set_header X-Remote-User ""; proxy_set_header X-Tenant "a \\"b\\" $request_method"; location / { ${form.usual()} }`,
    requests: [SPOOFED],
    gives: /^(?!.*root).*"x-tenant":"a \\"b\\" GET"/,
    isRetried: true,
    needsGeneration: true,
  },
  {
    name: "a server's header from auth_request",
    server: form => `proxy_set_header X-Remote-User $user;
      location / { auth_request /who; auth_request_set $user $upstream_status; ${form.usual()} }
      location = /who { internal; ${form.usual('half')} }`,
    requests: [SPOOFED],
    gives: /"x-remote-user":"(?:502, )?200"/,
    needsGeneration: true,
    differs: [/"x-remote-user":"(?:502 : )?200"/, '`$upstream_addr` and similar variables'],
  },
  { name: "another server's headers", requests: [SPOOFED], gives: /root.*other/ },
  {
    name: 'rewrite',
    server: at(form => `${form.usual()} rewrite ^/api(/.*) $1?v=2 break;`),
    requests: get('/api/api/a%20b?c'),
    gives: /"\/api\/a%20b\?v=2&c"/,
    isRetried: true,
  },
  {
    name: '$request_uri after the name',
    server: at(form =>
      form.own('web', 'proxy_set_header Host a; proxy_pass http://@$request_uri;'),
    ),
    requests: get('/a/b?c=%20'),
    gives: /"\/a\/b\?c=%20"/,
    isRetried: true,
  },
  {
    name: 'a path after the name',
    server: at(form => form.own('web', 'proxy_set_header Host a; proxy_pass http://@/v2/;')),
    requests: get('/a'),
    gives: /"\/v2\/a"/,
    differs: [/"\/v2\/"/, "replaces the request's whole URI"],
  },
  {
    name: 'redirects of the server',
    server: at(form => `${form.usual()} proxy_redirect http://inner/ http://outer/;`),
    requests: ['/b', 'http://inner/b'].map(to => `GET /\nX-Status: 302\nReply-Location: ${to}`),
    gives: /^302 \/b .*^302 http:\/\/outer\/b /ms,
  },
  {
    name: "a redirect to the upstream's name",
    requests: ['GET /\nX-Status: 302\nReply-Location: http://web/b'],
    gives: /^302 http:\/\/HOST:\d+\/b /,
    differs: [/^302 http:\/\/web\/b /, '`proxy_redirect` with explicit URLs instead of `default`'],
  },
  {
    name: 'X-Accel-Redirect',
    server: form => `location / { ${form.usual()} } ${PAGE}`,
    requests: ['GET /\nReply-X-Accel-Redirect: /page'],
    gives: /^200 page$/,
    isRetried: true,
  },
  {
    name: 'try_files',
    server: form => `location / { try_files /none @app; } location @app { ${form.usual()} }`,
    requests: get('/a%2Fb?c'),
    gives: /a%2Fb\?c/,
    isRetried: true,
  },
  {
    name: 'WebSocket',
    requests: ['', '\nHost: HOST:8080'].map(
      host => `GET /\nConnection: upgrade\nUpgrade: WebSocket${host}`,
    ),
    gives: /^101 hello\n101 hello$/,
  },
  {
    name: 'another upgrade',
    requests: ['GET /\nConnection: close, upgrade\nUpgrade: h2c'],
    gives: /"upgrade":"h2c"/,
    differs: [/^200 (?!.*h2c)/, 'only if its value is `websocket`'],
  },
  {
    name: 'errors of the server',
    requests: [404, 500, 502, 504].map(status => `GET /\nX-Status: ${status}`),
    gives: /^404 \{.*^504 \{/ms,
  },
  {
    name: "the server's error_page for a failure",
    server: form => `error_page 502 /page; location / { ${form.usual('dead')} } ${PAGE}`,
    requests: ['GET /', withBody('POST', 'a')],
    gives: /^502 page\n502 page$/,
  },
  {
    name: 'proxy_intercept_errors',
    server: form => `error_page 404 502 /page; proxy_intercept_errors on;
      location / { ${form.usual()} error_page 404 /page; ${form.usual().includes('raft') ? '' : 'error_page 502 /page;'} } ${PAGE}`,
    requests: [404, 502, 500].map(status => `GET /\nX-Status: ${status}`),
    gives: /^404 page\n502 page\n500 \{/,
  },
  {
    name: 'proxy_intercept_errors without a page',
    server: at(form => `${form.usual()} proxy_intercept_errors on;`),
    requests: ['GET /\nX-Status: 502'],
    gives: /^502 \{/,
    differs: [/^502 <html>/, 'even without an `error_page`'],
  },
  {
    name: "the server's other error pages",
    server: form => `error_page 403 /page; location / { deny all; ${form.usual()} } ${PAGE}`,
    requests: get('/'),
    gives: /^403 page$/,
    differs: [/^403 <html>/, 'Repeat all other `error_page` lines in the location'],
  },
  {
    name: 'a cache, and a port that the client has invented',
    server: at(form => `${form.usual()} proxy_cache compared; proxy_cache_key $host$request_id;`),
    requests: ['GET /\nHost: HOST:1', 'GET /\nHost: HOST:PORT'],
    gives: /"host":"HOST:1"/,
    differs: [/"host":"HOST".*"host":"HOST:\d{4,5}"/s, 'only if nginx listens on it'],
  },
  {
    name: 'a server that refuses connections',
    server: at(form => form.usual('half')),
    requests: times(3, withBody('POST', 'a')),
    gives: /^(?:200 .*\n?){3}$/,
  },
  {
    name: 'a dropped PUT',
    requests: ['PUT /\nX-Drop-Once: ONCE'],
    gives: /^200 /,
    differs: [/^502 /, '`PUT` and `DELETE`'],
  },
  {
    name: 'the fallback has a server that refuses connections',
    server: at(form => form.fallback('half')),
    requests: [...times(2, withBody('POST', 'a')), ...get('/a%2Fb', '/a%2Fb')],
    gives: /^(?:200 .*\n?){4}$/,
  },
  {
    name: 'TLS with a name and verification',
    server: at(form => `${verified(form, 'shop.internal')} ${form.own('shop', HTTPS)}`),
    requests: times(2, 'GET /a%2Fb'),
    gives: /^200 .*"name":"shop.internal"/,
  },
  ...(
    [
      ['lax', 'strict'],
      ['mixed', 'mixed'],
    ] as const
  ).map(
    ([lax, strict]): Row => ({
      name: `no unverified connection of the pool ${lax} for a location that verifies ${strict}`,
      server: form => `location /lax { ${form.own(lax, HTTPS)} }
        location / { ${verified(form, 'other.internal')} ${form.own(strict, HTTPS)} }`,
      requests: ['GET /lax', withBody('POST', 'secret')],
      gives: /^200 .*\n502 /,
    }),
  ),
  {
    name: 'gRPC',
    server: at(form => form.own('grpc', 'grpc_pass grpc://@;')),
    requests: times(4, 'GRPC'),
    gives: /^(?:200 call 0\n?){4}$/,
    needsGeneration: true,
  },
  ...(['fastcgi', 'uwsgi', 'scgi'] as const).map(
    (name): Row => ({
      name,
      server: at(form => form.own(name, `${name}_param REQUEST_URI $request_uri; ${name}_pass @;`)),
      requests: times(3, 'GET /app/a%2Fb?c'),
      gives: /^(?:200 \/app\/a%2Fb\?c\n?){3}$/,
    }),
  ),
]
