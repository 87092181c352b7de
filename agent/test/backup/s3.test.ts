// tier: rest

/** S3 storage against a mock: transient errors, kinds of services, proxies and private CAs. */
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { type AddressInfo, connect } from 'node:net'
import { join } from 'node:path'
import { pipeline, Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import t, { type Test } from 'tap'
import { createRecoveryKey } from '../../src/backup/archive/archive.ts'
import { removeAll, TASKS } from '../../src/backup/schedule/tasks.ts'
import { S3Storage } from '../../src/backup/storage/s3.ts'
import type { Bucket, Storage } from '../../src/backup/storage/storage.ts'
import { adoptNetworkVariables } from '../../src/lib/os/network-variables.ts'
import { proxyFor } from '../../src/lib/os/proxy.ts'
import { clearNetworkVariables, MOCK_CREDENTIALS, S3Mock, SLOW_DOWN } from './s3-mock.ts'

const SMALL = randomBytes(100_000)
const TWO_PARTS = randomBytes(8 * 2 ** 20 + 1)
/** Three attempts, whatever time they take. */
const FEW_RETRIES = { retryForMs: 0 }

t.setTimeout(180_000)
t.beforeEach(clearNetworkVariables)

function storageAt(place: Bucket): Storage {
  return new S3Storage(place, MOCK_CREDENTIALS, FEW_RETRIES)
}

function put(storage: Storage, data: Buffer = SMALL): Promise<void> {
  return storage.put('file', Readable.from([data]))
}

async function hasFile(storage: Storage, data: Buffer = SMALL): Promise<boolean> {
  return data.equals(await buffer(Readable.from(storage.get('file', data.length))))
}

async function names(storage: Storage, after = ''): Promise<string[]> {
  const listed = await Readable.from(storage.list('', after)).toArray()
  return listed.map(({ name }) => name)
}

async function bucket(t: Test): Promise<{ mock: S3Mock; storage: Storage }> {
  const mock = await S3Mock.start(t)
  return { mock, storage: storageAt(mock.place) }
}

t.test('every request is repeated after a transient error', async t => {
  const { mock, storage } = await bucket(t)
  mock.failNext('PUT', [SLOW_DOWN, { status: 400, code: 'RequestTimeout' }])
  mock.failNext('GET', [{ status: 502 }, { status: 429, code: 'TooManyRequests' }])
  mock.failNext('LIST', [{ afterBytes: 20, ending: 'close' }, SLOW_DOWN])
  mock.failNext('DELETE', [{ status: 500, code: 'InternalError' }])
  await put(storage)
  t.ok(await hasFile(storage))
  t.strictSame(await names(storage), ['file'])
  await storage.remove('file')
  t.equal(mock.files.size, 0)
})

t.test('only the part that has failed is sent again', async t => {
  const { mock, storage } = await bucket(t)
  mock.failNext('BEGIN', [SLOW_DOWN])
  mock.failNext('PART', [SLOW_DOWN])
  mock.failNext('COMPLETE', [{ status: 200, code: 'InternalError' }])
  await put(storage, TWO_PARTS)
  t.ok(await hasFile(storage, TWO_PARTS))
  t.equal(mock.count('PART'), 3)
})

t.test('an upload is complete although the response to its last request is lost', async t => {
  const { mock, storage } = await bucket(t)
  mock.failNext('COMPLETE', [{ afterBytes: 5, ending: 'close' }])
  await put(storage, TWO_PARTS)
  t.equal(mock.count('HEAD'), 1)
  t.ok(await hasFile(storage, TWO_PARTS))
})

t.test('200 with an error is no success, and the upload is aborted', async t => {
  const { mock, storage } = await bucket(t)
  mock.faultOf = ({ kind }) => (kind === 'COMPLETE' ? { status: 200, code: 'InternalError' } : null)
  await t.rejects(put(storage, TWO_PARTS), { isTransient: true, message: /InternalError/ })
  t.strictSame([mock.files.size, mock.uploads.size], [0, 0])
})

t.test('a download continues where it has broken off, as long as it makes progress', async t => {
  const { mock, storage } = await bucket(t)
  await put(storage)
  const close = { afterBytes: 10_000, ending: 'close' } as const
  mock.failNext('GET', [{ afterBytes: 7, ending: 'end' }, close, close, close, close])
  t.ok(await hasFile(storage))
  t.equal(mock.requests[2]?.headers.range, 'bytes=7-')
  mock.ignoresRange = true
  mock.failNext('GET', [close])
  t.ok(await hasFile(storage), 'also from a server that ignores Range')
  mock.faultOf = () => close
  await t.rejects(hasFile(storage), { isTransient: true, message: /in the middle of a response/ })
})

t.test('a response that stalls is given up', async t => {
  const { mock, storage } = await bucket(t)
  await put(storage)
  mock.ignoresRange = true
  mock.faultOf = () => ({ afterBytes: 9, ending: 'stall' })
  const impatient = new S3Storage(mock.place, MOCK_CREDENTIALS, { ...FEW_RETRIES, stallMs: 100 })
  await t.rejects(hasFile(impatient), { isTransient: true, message: /no response in/ })
  await t.rejects(names(impatient), { isTransient: true, message: /no response in/ })
})

t.test("a permanent error is not repeated, and shows the provider's message", async t => {
  const { mock, storage } = await bucket(t)
  const message = `The key ${MOCK_CREDENTIALS.accessKeyId}\nis not valid`
  mock.faultOf = () => ({ status: 403, code: 'InvalidAccessKeyId', message })
  const error = await put(storage).catch(error => error)
  t.equal(
    error.message,
    `${mock.endpoint} responds 403 InvalidAccessKeyId for the bucket backups ("The key … is not valid"): check the access key`,
  )
  t.equal(error.isTransient, false)
  t.equal(mock.requests.length, 1)
  mock.faultOf = () => ({ status: 301, code: 'PermanentRedirect' })
  await t.rejects(names(storage), /301 PermanentRedirect for the bucket backups: check the region/)
})

t.test('a listing has several pages, and begins after a name', async t => {
  const { mock, storage } = await bucket(t)
  for (const name of ['a', 'b', 'c/1', 'c/2', 'd', 'e', 'f']) mock.files.set(`edge/${name}`, SMALL)
  mock.pageSize = 2
  t.strictSame(await names(storage, 'a'), ['b', 'c/', 'd', 'e', 'f'])
})

t.test('retention deletes the other files after a failure, and stops in an outage', async t => {
  const { mock, storage } = await bucket(t)
  const paths = Array.from({ length: 40 }, (_, at) => `old-${at}`)
  for (const path of paths) mock.files.set(`edge/${path}`, SMALL)
  mock.faultOf = () => SLOW_DOWN
  await t.rejects(removeAll(storage, paths), /40 of 40 old backup files could not be deleted/)
  t.equal(new Set(mock.requests.map(({ key }) => key)).size, 24)
  mock.faultOf = ({ key }) => (key === 'edge/old-1' ? { status: 403, code: 'AccessDenied' } : null)
  await t.rejects(
    removeAll(storage, paths),
    /1 of 40 old backup files could not be deleted; old-1: .*AccessDenied/,
  )
  t.strictSame([...mock.files.keys()], ['edge/old-1'])
})

t.test('names that Amazon would refuse are signed as they are, whatever AWS_… says', async t => {
  const mock = await S3Mock.start(t)
  Object.assign(process.env, { AWS_USE_FIPS_ENDPOINT: 'true' })
  t.teardown(() => Reflect.deleteProperty(process.env, 'AWS_USE_FIPS_ENDPOINT'))
  await put(storageAt({ ...mock.place, region: 'Our_site-fips', bucket: 'Old_data--x-s3' }))
  t.equal(mock.requests[0]?.url.pathname, '/Old_data--x-s3/edge/file')
  t.match(mock.requests[0]?.headers.authorization, /=mock-access\/\d{8}\/Our_site-fips\/s3\//)
})

t.test('the bucket moves to the host name only if the service needs that', async t => {
  const mock = await S3Mock.start(t)
  // Through the proxy, the names need no DNS.
  Object.assign(process.env, { HTTP_PROXY: mock.endpoint })
  const usedUrl = async (host: string): Promise<string> => {
    mock.files.clear()
    const storage = storageAt({ ...mock.place, endpoint: `http://${host}:${mock.port}` })
    await put(storage)
    t.strictSame([...mock.files.keys()], ['edge/file'])
    t.ok(await hasFile(storage))
    const url = mock.requests.at(-1)?.url
    return `${url?.hostname}${url?.pathname}`
  }
  t.equal(await usedUrl('localhost'), 'localhost/backups/edge/file')
  t.equal(
    await usedUrl('backups.localhost'),
    'backups.localhost/edge/file',
    "the bucket's own host",
  )
  t.equal(await usedUrl('backups.nas.localhost'), 'backups.nas.localhost/backups/edge/file')
  for (const code of ['SecondLevelDomainForbidden', 'PathStyleDomainForbidden']) {
    mock.faultOf = ({ url }) => (url.hostname === 'localhost' ? { status: 403, code } : null)
    t.equal(await usedUrl('localhost'), 'backups.localhost/edge/file', code)
  }
})

/** A proxy that tunnels to the mock, and refuses plain HTTP. */
async function startProxy(t: Test, mock: S3Mock): Promise<{ url: string; seen: string[] }> {
  const seen: string[] = []
  const server = createServer(({ method }, outgoing) => {
    seen.push(`${method}`)
    outgoing.writeHead(407).end('no')
  })
  server.on('connect', ({ url, headers }, socket) => {
    seen.push(`CONNECT ${url} ${atob(headers['proxy-authorization']?.slice(6) ?? '')}`)
    t.teardown(() => socket.destroy())
    socket.write('HTTP/1.1 200 OK\r\n\r\n')
    pipeline(socket, connect(mock.port, '127.0.0.1'), socket, () => {})
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => {
    server.closeAllConnections()
    server.close()
  })
  return { url: `http://user:hidden@127.0.0.1:${(server.address() as AddressInfo).port}`, seen }
}

t.test('a private CA is trusted, also through a proxy', async t => {
  const directory = t.testdir()
  const request =
    'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out cert -subj /CN=s3 -addext subjectAltName=IP:127.0.0.1'
  execFileSync('openssl', request.split(' '), { cwd: directory, stdio: 'pipe' })
  const ca = join(directory, 'cert')
  const tls = { key: readFileSync(join(directory, 'key')), cert: readFileSync(ca) }
  const mock = await S3Mock.start(t, tls)
  const running = storageAt(mock.place)
  await t.rejects(put(running), {
    isTransient: false,
    message: /self-signed certificate.*set NODE_EXTRA_CA_CERTS/,
  })
  Object.assign(process.env, { NODE_EXTRA_CA_CERTS: `${ca}.missing` })
  await t.rejects(put(running), /names .*missing, which cannot be read/)
  Object.assign(process.env, { SSL_CERT_FILE: ca })
  await t.resolves(put(running), 'a CA that is added later needs no restart')

  clearNetworkVariables()
  const proxy = await startProxy(t, mock)
  Object.assign(process.env, { HTTPS_PROXY: proxy.url })
  Object.assign(process.env, { NODE_EXTRA_CA_CERTS: ca })
  const storage = storageAt(mock.place)
  t.ok(await hasFile(storage))
  t.equal(proxy.seen.at(-1), `CONNECT 127.0.0.1:${mock.port} user:hidden`)
  mock.failNext('GET', [{ status: 403, code: 'AccessDenied' }])
  await t.rejects(hasFile(storage), /\(through the proxy http:\/\/127.0.0.1:\d+\) responds 403/)
  t.equal(proxy.seen.length, 1, 'one tunnel for all requests')

  Object.assign(process.env, { NO_PROXY: 'other.localhost,127.0.0.1' })
  t.ok(await hasFile(storageAt(mock.place)))
  t.equal(proxy.seen.length, 1, 'NO_PROXY')
})

t.test('no request goes round a proxy that has failed', async t => {
  const mock = await S3Mock.start(t)
  const proxy = await startProxy(t, mock)
  Object.assign(process.env, { http_proxy: proxy.url })
  await t.rejects(
    put(storageAt(mock.place)),
    /responds 407.*password of the proxy.*add 127.0.0.1 to NO_PROXY$/,
  )
  t.strictSame([proxy.seen, mock.requests], [['PUT'], []])
})

t.test('the probe of "backups set" names a proxy that never responds', async t => {
  const mock = await S3Mock.start(t)
  const silent = createServer(() => {})
  await once(silent.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => void silent.close())
  Object.assign(process.env, { HTTP_PROXY: `127.0.0.1:${(silent.address() as AddressInfo).port}` })
  const { recipient } = await createRecoveryKey()
  const access = { place: mock.place, credentials: MOCK_CREDENTIALS }
  await t.rejects(
    TASKS.probe(access, { marker: 'm1', leaves: false, recipient }, null),
    /through the proxy.*no response in 3 s.*NO_PROXY$/,
  )
  t.strictSame(mock.requests, [])
})

t.test('a proxy may be named without a scheme, and one that is unusable is an error', async t => {
  const chosen = (variables: Record<string, string>): string => {
    clearNetworkVariables()
    Object.assign(process.env, variables)
    return proxyFor('https://s3.localhost')?.origin ?? 'direct'
  }
  const socks = 'socks5://proxy.localhost'
  for (const [variables, origin] of [
    [{ HTTPS_PROXY: '' }, 'direct'],
    [{ HTTPS_PROXY: 'proxy.localhost:3128' }, 'http://proxy.localhost:3128'],
    [{ HTTPS_PROXY: 'https://proxy.localhost:3128/' }, 'https://proxy.localhost:3128'],
    [{ HTTPS_PROXY: 'http://me:p%23ss@proxy.localhost:3128' }, 'http://proxy.localhost:3128'],
    [{ HTTPS_PROXY: 'proxy.localhost:3128', all_proxy: socks }, 'http://proxy.localhost:3128'],
    [{ HTTPS_PROXY: socks, NO_PROXY: 's3.localhost' }, 'direct'],
    [{ HTTP_PROXY: socks }, 'direct'],
  ] as const)
    t.equal(chosen(variables), origin)
  for (const name of ['HTTPS_PROXY', 'https_proxy', 'ALL_PROXY', 'all_proxy'])
    for (const start of ['socks5://me:4711', 'http://me:4711#a', 'http://me:a/4711', 'me:4711%'])
      t.throws(
        () => chosen({ [name]: `${start}@proxy.localhost:3128` }),
        new RegExp(`^${name} is not of the form (?!.*4711)`),
        `${name}=${start}`,
      )

  const mock = await S3Mock.start(t)
  Object.assign(process.env, { HTTP_PROXY: socks })
  await t.rejects(async () => put(storageAt(mock.place)), /^HTTP_PROXY is not of the form/)
  t.strictSame(mock.requests, [])
})

t.test('an endpoint that is not S3, or does not use TLS, is named as such', async t => {
  const { mock, storage } = await bucket(t)
  mock.faultOf = () => ({ page: 'Welcome' })
  await t.rejects(names(storage), /the response is not valid S3/)
  const endpoint = mock.endpoint.replace('http:', 'https:')
  await t.rejects(names(storageAt({ ...mock.place, endpoint })), /does not use TLS on this port/)
})

t.test("a command takes the service's proxy and CA, unless it has its own", async t => {
  const file = join(t.testdir(), 'default')
  const lines = ['# a note', 'NODE_EXTRA_CA_CERTS="/etc/ca.pem"', 'https_proxy=a', 'TOKEN=b']
  writeFileSync(file, lines.join('\n'))
  const env = { HTTPS_PROXY: 'own' }
  adoptNetworkVariables(file, env)
  adoptNetworkVariables(`${file}.missing`, env)
  t.strictSame(env, { HTTPS_PROXY: 'own', NODE_EXTRA_CA_CERTS: '/etc/ca.pem' })
})
