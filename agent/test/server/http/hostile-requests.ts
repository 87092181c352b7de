/** Requests that two HTTP parsers may read differently, or that one of them refuses. */
export interface HostileRequest {
  readonly name: string
  readonly bytes: Buffer
}

const BODY = '{"a":"b"}'
const LENGTH = `Content-Length: ${BODY.length}`
const CHUNKS = `9\r\n${BODY}\r\n0\r\n\r\n`
const INNER = 'DELETE /key/inner HTTP/1.1\r\nHost: a\r\n\r\n'

function raw(name: string, text: string): HostileRequest {
  return { name, bytes: Buffer.from(text, 'latin1') }
}

function post(name: string, headers: readonly string[], body = BODY): HostileRequest {
  return raw(name, `POST /key HTTP/1.1\r\nHost: a\r\n${headers.join('\r\n')}\r\n\r\n${body}`)
}

function get(
  name: string,
  target: string,
  headers: readonly string[] = ['Host: a'],
): HostileRequest {
  return raw(name, `GET ${target} HTTP/1.1\r\n${headers.join('\r\n')}\r\n\r\n`)
}

export const HOSTILE_REQUESTS: readonly HostileRequest[] = [
  post('Content-Length and Transfer-Encoding', [LENGTH, 'Transfer-Encoding: chunked'], CHUNKS),
  post('Transfer-Encoding and Content-Length', ['Transfer-Encoding: chunked', LENGTH], CHUNKS),
  post('unknown Transfer-Encoding', ['Transfer-Encoding: xchunked', LENGTH]),
  post(
    'two Transfer-Encoding headers',
    ['Transfer-Encoding: chunked', 'Transfer-Encoding: identity'],
    CHUNKS,
  ),
  post('chunked', ['Transfer-Encoding: chunked'], CHUNKS),
  post('two equal Content-Length headers', [LENGTH, LENGTH]),
  post('two different Content-Length headers', [LENGTH, 'Content-Length: 3']),
  post('Content-Length with a list', ['Content-Length: 9, 9']),
  post('Content-Length with a plus', ['Content-Length: +9']),
  post('negative Content-Length', ['Content-Length: -9']),
  post('Content-Length with a leading zero', ['Content-Length: 09']),
  post('Content-Length 00', ['Content-Length: 00'], ''),
  post('Content-Length in hexadecimal', ['Content-Length: 0x9']),
  post('Content-Length with a trailing space', ['Content-Length: 9 ']),
  post('Content-Length with leading spaces', ['Content-Length:   9']),
  post('Content-Length with a tab', ['Content-Length:\t9']),
  post('Content-Length without a space', ['Content-Length:9']),
  post('Content-Length with a vertical tab', ['Content-Length: \x0b9']),
  post('empty Content-Length', ['Content-Length: ']),
  post('huge Content-Length', ['Content-Length: 99999999999999999999']),
  post('Content-Length below the size of the body', ['Content-Length: 3']),
  post('a second request behind the body', [LENGTH], BODY + INNER),
  post('a second request within the body', [`Content-Length: ${9 + INNER.length}`], BODY + INNER),
  post('a space before the colon', ['Content-Length : 9']),
  post('a space before the name', [' Content-Length: 9']),
  post('a folded header', ['X: y', ' z', LENGTH]),
  post('a folded Content-Length', ['X: y', '\tContent-Length: 3', LENGTH]),
  post('a bare LF', [`X: y\nContent-Length: 3`, LENGTH]),
  post('a bare CR', [`X: y\rContent-Length: 3`, LENGTH]),
  post('NUL in a value', ['X: y\0', LENGTH]),
  post('NUL in a name', ['X\0: y', LENGTH]),
  post('DEL in a value', ['X: \x7f', LENGTH]),
  post('a value with a non-ASCII byte', ['X: \xe9', LENGTH]),
  post('an underscore in a name', ['Content_Length: 3', LENGTH]),
  post('header names in upper case', ['CONTENT-LENGTH: 9', 'CONTENT-TYPE: application/json']),
  post('header names in lower case', ['content-length: 9', 'content-type: text/plain']),
  post('POST without Content-Length', ['X: y'], ''),
  post('Expect', ['Expect: 100-continue', LENGTH]),
  post('an unknown expectation', ['Expect: 200-ok', LENGTH]),
  post('Connection: close', ['Connection: close', LENGTH]),
  post('Connection: keep-alive and close', ['Connection: keep-alive, close', LENGTH]),
  post('Connection twice', ['Connection: keep-alive', 'Connection: close', LENGTH]),
  post('Proxy-Connection', ['Proxy-Connection: close', LENGTH]),
  post('Upgrade', ['Connection: Upgrade', 'Upgrade: h2c', LENGTH]),
  post('Content-Type twice', [
    'Content-Type: application/json',
    'Content-Type: text/plain',
    LENGTH,
  ]),
  post('through a gateway', ['X-Raft-Hop: 1', LENGTH]),
  post(
    'reserved keys through a gateway',
    ['X-Raft-Hop: 1', 'Content-Length: 17'],
    '{"nginx/a":"bcd"}',
  ),
  post('a body that is not JSON', ['Content-Length: 3'], 'abc'),
  post('a body that is not UTF-8', ['Content-Length: 9'], '{"a":"\xff"}'),
  post('a large body', ['Content-Length: 100010'], `{"big":"${'x'.repeat(100_000)}"}`),
  post('a body above the limit', ['Content-Length: 1100000'], `{"big":"${'x'.repeat(1_099_990)}"}`),
  get('absolute form', 'http://a/key/a'),
  get('absolute form with another host', 'http://b/key/a'),
  get('authority form', 'a:80'),
  get('asterisk form', '*'),
  get('a fragment', '/key/a#b'),
  get('an escape', '/key/%61'),
  get('an escaped slash', '/key/a%2Fb'),
  get('an escaped NUL', '/key/%00'),
  get('a malformed escape', '/key/%z'),
  get('an incomplete escape', '/key/%'),
  get('escaped dot segments', '/key/%2e%2e'),
  get('dot segments', '/key/../livez'),
  get('two slashes', '//livez'),
  get('a backslash', '/key\\a'),
  get('a quote', '/key/"'),
  get('two question marks', '/key/a??consistent'),
  get('a long target', `/key/${'a'.repeat(5000)}`),
  get('a target above the limit', `/key/${'a'.repeat(9000)}`),
  get('a long key', `/key/${'a'.repeat(513)}`),
  get('no Host', '/key/a', ['X: y']),
  get('two Hosts', '/key/a', ['Host: a', 'Host: a']),
  get('two different Hosts', '/key/a', ['Host: a', 'hOST: b']),
  get('Host with a path', '/key/a', ['Host: a/b']),
  get('Host with a user', '/key/a', ['Host: a@b']),
  get('Host with a long port', '/key/a', ['Host: a:123456']),
  get('Host with no port', '/key/a', ['Host: a:']),
  get('Host in brackets', '/key/a', ['Host: [::1]:80']),
  get('GET with Content-Length 0', '/key/a', ['Host: a', 'Content-Length: 0']),
  get('a large head', '/key/a', ['Host: a', `X: ${'x'.repeat(7000)}`]),
  get('a head above the limit', '/key/a', ['Host: a', `X: ${'x'.repeat(20_000)}`]),
  get('many headers', '/key/a', ['Host: a', ...Array.from({ length: 300 }, (_, n) => `X${n}: y`)]),
  get('a route that only Node serves', '/v1/cluster/members'),
  get('a linearizable read', '/key/a?consistent'),
  raw('an empty line first', '\r\nGET /key/a HTTP/1.1\r\nHost: a\r\n\r\n'),
  raw('a space first', ' GET /key/a HTTP/1.1\r\nHost: a\r\n\r\n'),
  raw('two spaces', 'GET  /key/a HTTP/1.1\r\nHost: a\r\n\r\n'),
  raw('a tab', 'GET\t/key/a\tHTTP/1.1\r\nHost: a\r\n\r\n'),
  raw('a space after the version', 'GET /key/a HTTP/1.1 \r\nHost: a\r\n\r\n'),
  raw('only LF', 'GET /key/a HTTP/1.1\nHost: a\n\n'),
  raw('a bare LF at the end', 'GET /key/a HTTP/1.1\r\nHost: a\r\n\n'),
  raw('HTTP/1.0', 'GET /key/a HTTP/1.0\r\nHost: a\r\n\r\n'),
  raw('HTTP/1.0 with keep-alive', 'GET /key/a HTTP/1.0\r\nConnection: keep-alive\r\n\r\n'),
  raw('HTTP/1.2', 'GET /key/a HTTP/1.2\r\nHost: a\r\n\r\n'),
  raw('HTTP/0.9', 'GET /key/a\r\n'),
  raw('HTTP/2', 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n'),
  raw('a method in lower case', 'get /key/a HTTP/1.1\r\nHost: a\r\n\r\n'),
  raw('HEAD', 'HEAD /key/a HTTP/1.1\r\nHost: a\r\n\r\n'),
  raw('CONNECT', 'CONNECT a:80 HTTP/1.1\r\nHost: a\r\n\r\n'),
  raw('an incomplete head', 'GET /key/a HTTP/1.1\r\nHost: a\r\n'),
  raw('half a body', `POST /key HTTP/1.1\r\nHost: a\r\n${LENGTH}\r\n\r\n{"a"`),
  raw('half a body on an unknown path', `POST /kei HTTP/1.1\r\nHost: a\r\n${LENGTH}\r\n\r\n{"a"`),
  post('half a body with an unsupported type', ['Content-Type: text/plain', LENGTH], '{"a"'),
  raw('DELETE with a body', `DELETE /key/a HTTP/1.1\r\nHost: a\r\n${LENGTH}\r\n\r\n${BODY}`),
  raw('GET with a body', `GET /key/a HTTP/1.1\r\nHost: a\r\n${LENGTH}\r\n\r\n${BODY}`),
  raw(
    'GET with a chunked body',
    `GET /key/a HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n${CHUNKS}`,
  ),
  raw(
    'PUT of binary data',
    'PUT /v1/kv/b HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\n\r\n\0\r\xff',
  ),
  raw('PUT without a body', 'PUT /v1/kv/b HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n'),
  raw('raw read of that value', 'GET /v1/kv/b?raw HTTP/1.1\r\nHost: a\r\n\r\n'),
  raw(
    'PUT with a non-ASCII Content-Type',
    'PUT /v1/kv/c HTTP/1.1\r\nHost: a\r\nContent-Type: x/\xe9\r\nContent-Length: 1\r\n\r\nc',
  ),
  raw('raw read of that value and type', 'GET /v1/kv/c?raw HTTP/1.1\r\nHost: a\r\n\r\n'),
  raw('TLS', '\x16\x03\x01\x00\xf8\x01\x00\x00\xf4\x03\x03'),
  raw('nothing', ''),
]
