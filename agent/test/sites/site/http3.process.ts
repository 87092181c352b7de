// tier: long
// runs: network

/** Sites with HTTP/3, visited by aioquic. */
import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import t, { type Test } from 'tap'
import { ensureCondaPackages } from '../../../../scripts/lib/conda.ts'
import { ROOTS } from '../../../../scripts/lib/matrix.ts'
import { siteCertificate } from '../../../../scripts/lib/site-certificate.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { protocolsOf } from '../../../src/nginx/http2-file.ts'
import { NGINX } from '../../nginx-program.ts'
import { succeed } from '../certificates/sites.ts'
import { send, statusOf } from './listeners/client.ts'
import { Served, startServers } from './served.ts'

t.setTimeout(600_000)

const FOLDER = join(ROOTS, 'aioquic')
const CLIENT = fileURLToPath(new URL('listeners/http3-client.py', import.meta.url))

interface Options {
  /** on the connection of the request before */
  readonly keep?: boolean
  /** file with a certificate and its key */
  readonly pair?: string
}
type Get = (name: string, options?: Options) => Promise<{ status: number; body: string }>

const { hasHttp3 } = protocolsOf(NGINX)
const whyMissing = hasHttp3 ? ensureCondaPackages(FOLDER, 'aioquic=1') : 'nginx lacks HTTP/3'
const gateway = await Served.start(t)
const { https: port } = gateway.ports
const { app } = await startServers(t)
const client = await siteCertificate(['ann.internal'])
await gateway.write({
  'pool/app': { servers: [{ address: app }] },
  'site/fast.example': { pool: 'app', http3: true },
  'site/usual.example': { pool: 'app' },
  'site/staff.example': { pool: 'app', http3: true, clientCertificates: { ca: client.ca } },
})
for (const name of ['fast', 'usual', 'staff'])
  await until(`${name} has its certificate`, async () => {
    return (await statusOf(gateway, `https://${name}.example/`, { pair: client })) === 200
  })

async function offerOf(url: string): Promise<string | undefined> {
  return (await send(gateway, url)).headers['alt-svc']
}

function startClient(t: Test): Get {
  const child = spawn(join(FOLDER, 'bin/python'), [CLIENT, gateway.node.host, `${port}`], {
    stdio: ['pipe', 'pipe', 'inherit'],
  })
  t.teardown(() => void child.kill())
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]()
  return async (name, options) => {
    const request = { name, authority: `${name}:${port}`, path: '/', ...options }
    child.stdin.write(`${JSON.stringify(request)}\n`)
    return JSON.parse((await lines.next()).value)
  }
}

t.test('without the module', { skip: hasHttp3 && 'nginx has it' }, async t => {
  t.match(await gateway.problemOf('fast.example'), /^partly: this nginx lacks HTTP\/3/)
  t.equal(await offerOf('https://fast.example/'), undefined)
})

t.test('with a real client', { skip: whyMissing ?? false }, async t => {
  const get = startClient(t)
  t.equal(await gateway.problemOf('fast.example'), '')
  t.equal(await offerOf('https://fast.example/'), `h3=":${port}"; ma=86400`)
  t.equal(await offerOf('http://fast.example/'), undefined)
  t.equal(await offerOf('https://usual.example/'), undefined)
  const { headers } = JSON.parse((await get('fast.example')).body)
  const host = `fast.example:${port}`
  t.hasStrict(headers, { host, 'x-forwarded-host': host, 'x-forwarded-proto': 'https' })
  t.equal((await get('usual.example', { keep: true })).status, 421, 'a site without HTTP/3')
  t.equal((await get('staff.example', { keep: true })).status, 421, 'one that needs a certificate')
  t.equal((await get('staff.example')).status, 400)
  const pair = gateway.save('client.pem', `${client.certificate}\n${client.key}`)
  t.match((await get('staff.example', { pair })).body, 'CN=site')
})

t.test('across reloads', { skip: whyMissing ?? false }, async t => {
  const get = startClient(t)
  const serves = async (release: string) => (await get('fast.example')).body.includes(release)
  const release = async (name: string) => {
    const requestHeaders = { 'X-Release': name }
    await gateway.write({ 'site/fast.example': { pool: 'app', http3: true, requestHeaders } })
    await until(`a new connection gets ${name}`, () => serves(name))
  }
  await release('release-1')
  t.equal((await get('fast.example', { keep: true })).status, 200)
  await gateway.write({ 'site/usual.example': { pool: 'app', compress: false } })
  await until('the reload has ended the connection', async () => {
    return (await get('fast.example', { keep: true })).status === 0
  })
  await release('release-2')

  const listen = `listen ${gateway.node.host}:${port} quic reuseport;`
  const own = `server { ${listen} server_name own.example; ssl_reject_handshake on; }`
  gateway.save('node0/nginx/sites/own.conf', own)
  await succeed([gateway.node], 'rules', 'compile')
  await release('release-3')
  t.equal(await gateway.problemOf('fast.example'), '', "beside the operator's reuseport")
})
