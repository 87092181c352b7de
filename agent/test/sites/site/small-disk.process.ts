// tier: long

/** Large uploads and buffered responses of one site, on a small disk for nginx's temporary files. Needs permission to mount. */
import { mkdirSync, rmSync, statfsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import t from 'tap'
import { gatewayErrorLog } from '../../../../scripts/lib/gateway-server.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { inside, isInside } from '../../../../scripts/net/inside.ts'
import { run } from '../../../../scripts/net/tools.ts'
import { temporaryDirectory } from '../../whole-cluster/harness.ts'
import { succeed } from '../certificates/sites.ts'
import { countWith, Host, type Visitor } from './isolation/host.ts'

const DISK_BYTES = 200 * 2 ** 20
const LARGER_DISK_BYTES = 640 * 2 ** 20
const BODY = Buffer.alloc(19_000_000)

t.setTimeout(600_000)

if (isInside()) await tests()
else await outside()

/** In a mount namespace, so that no mount remains even if this process is killed. */
async function outside(): Promise<void> {
  const why = await run('unshare', ['--mount', 'true']).then(() => null, String)
  const command = [process.execPath, ...process.execArgv, fileURLToPath(import.meta.url)]
  if (why === null) process.exitCode = await inside('mounts', command)
  else t.pass('not run', { skip: why })
}

async function tests(): Promise<void> {
  const directory = temporaryDirectory(t)
  await run('mount', ['-t', 'tmpfs', '-o', `size=${DISK_BYTES}`, 'tmpfs', directory])
  t.teardown(async () => void (await run('umount', ['--lazy', directory])))
  mkdirSync(join(directory, 'tmp'))
  const host = await Host.start(t, { workers: 2, connections: 768, directory })
  const usedBytes = (): number => {
    const { blocks, bfree, bsize } = statfsSync(directory)
    return (blocks - bfree) * bsize
  }

  /** One that nginx takes sends its body, and waits for the hung backend. */
  async function upload(name: string, bytes: number, isChunked = false): Promise<Visitor> {
    const length = isChunked ? 'Transfer-Encoding: chunked' : `Content-Length: ${bytes}`
    const visitor = await host.visit(name, 'PUT /', `${length}\r\nExpect: 100-continue\r\n`)
    await until('nginx takes or refuses it', () => visitor.status !== null)
    if (visitor.status !== 100) return visitor
    const before = host.waiting.size
    const body = BODY.subarray(0, bytes)
    const parts = isChunked ? [`${bytes.toString(16)}\r\n`, body, '\r\n0\r\n\r\n'] : [body]
    for (const part of parts) visitor.socket.write(part)
    await until('the backend has the request', () => host.waiting.size > before)
    return visitor
  }

  t.test('uploads of all sizes, with and without a length', async t => {
    await host.add(t, 'uploads.example', { pool: 'hung', bodySize: '20m' })
    const { loadedAt } = await host.gateway.report()
    const visitors: Visitor[] = []
    await host.beside(t, async () => {
      for (let round = 0; round < 15; round++) {
        visitors.push(await upload('uploads.example', BODY.length, true))
        visitors.push(await upload('uploads.example', BODY.length))
        visitors.push(await upload('uploads.example', 9_900_000))
        visitors.push(await upload('uploads.example', 2_990_000))
        for (let at = 0; at < 3; at++) visitors.push(await upload('uploads.example', 999_000))
      }
      visitors.push(await upload('uploads.example', 50_000))
    })
    t.equal(countWith(visitors, 100), 1 + 1 + 3 + 11 + 35 + 1, 'of each class, and the small one')
    t.equal(countWith(visitors, 503), 54)
    const logs = () => succeed([host.gateway.node], 'site', 'logs', 'uploads.example')
    await until('the logs name the cause', async () => /disk space for uploads/.test(await logs()))
    const show = () => succeed([host.gateway.node], 'site', 'show', 'uploads.example')
    await until('the status names it too', async () => /temporary files is full/.test(await show()))
    t.ok(usedBytes() > DISK_BYTES / 2 && usedBytes() < 0.9 * DISK_BYTES, `${usedBytes()} bytes`)
    const other = { tls: 'off', redirect: 'https://there.example/' } as const
    await host.gateway.write({ 'site/other.example': other })
    t.not((await host.gateway.report()).loadedAt, loadedAt)
    t.equal((await upload('uploads.example', BODY.length)).status, 503, 'also after a reload')
  })

  t.test('a body that is larger than the free space, unless it is not buffered', async t => {
    const paths = [{ path: '/streamed', bufferRequests: false }]
    await host.add(t, 'any.example', { pool: 'hung', bodySize: '0', paths })
    const headers = `Content-Length: ${DISK_BYTES}\r\nExpect: 100-continue\r\n`
    const visitors = [await host.visit('any.example', 'PUT /', headers)]
    for (let at = 0; at < 20; at++)
      visitors.push(await host.visit('any.example', 'PUT /streamed', headers))
    await until('nginx takes or refuses them', () => countWith(visitors, null) === 0)
    t.strictSame([countWith(visitors, 413), countWith(visitors, 100)], [1, 20])
    const fitting = await host.visit(
      'any.example',
      'PUT /',
      `Content-Length: ${0.8 * DISK_BYTES}\r\nExpect: 100-continue\r\n`,
    )
    await until('nginx takes or refuses it', () => fitting.status !== null)
    t.equal(fitting.status, 100, 'the disk has room for it')
  })

  t.test('buffered responses for clients that stop reading', async t => {
    await host.add(t, 'downloads.example', { pool: 'app', bufferResponses: true })
    const visitors: Visitor[] = []
    await host.beside(t, async () => {
      for (let at = 0; at < 20; at++) {
        visitors.push(await host.visit('downloads.example', 'GET /?bytes=50000000'))
        await until('the response begins', () => countWith(visitors, 200) === visitors.length)
      }
      const whole = await host.gateway.visit('http://downloads.example/?bytes=50000000')
      t.equal(whole.body.length, 50_000_000)
    })
    t.ok(usedBytes() < DISK_BYTES / 2, `${usedBytes()} bytes`)
  })

  t.test('a full disk that fails uploads is a fault of the site', async t => {
    await host.add(t, 'full.example', { pool: 'app' })
    const filler = join(directory, 'filler')
    t.teardown(() => rmSync(filler, { force: true }))
    t.throws(() => writeFileSync(filler, Buffer.alloc(DISK_BYTES + 1)), { code: 'ENOSPC' })
    const form = { method: 'POST', body: 'x'.repeat(50_000) }
    const post = () => host.gateway.status('http://full.example/', form).catch(() => 0)
    const show = () => succeed([host.gateway.node], 'site', 'show', 'full.example')
    const isNamed = async () => /the disk for nginx's temporary files is full/.test(await show())
    await until('it is named', async () => (await post()) === 500 && isNamed(), 60_000)
    t.match(await succeed([host.gateway.node], 'status'), 'Free some space on node0')
    rmSync(filler)
    await until('it has room', async () => (await post()) === 200 && !(await isNamed()), 60_000)
    // Later tests check that nginx has logged no full disk.
    writeFileSync(gatewayErrorLog(host.gateway.node), '')
  })

  t.test('a larger disk takes many uploads, until they have filled half of it', async t => {
    await run('mount', ['-o', `remount,size=${LARGER_DISK_BYTES}`, directory])
    await host.add(t, 'many.example', { pool: 'hung' })
    const capacity = async () => (await host.gateway.report()).capacity
    await until(
      'nginx has the new limits',
      async () => ((await capacity())?.temporaryMb ?? 0) > 512,
    )
    const visitors: Visitor[] = []
    await host.beside(t, async () => {
      for (let at = 0; at < 100; at++) {
        visitors.push(await upload('many.example', 100, true))
        visitors.push(await upload('many.example', 200_000))
      }
      while (usedBytes() < 0.55 * LARGER_DISK_BYTES)
        if ((await upload('many.example', BODY.length, true)).status !== 100) break
      await until(
        'the disk counts as filling',
        async () => (await capacity())?.isDiskFilling === true,
      )
      await upload('many.example', BODY.length, true)
      t.equal((await upload('many.example', BODY.length, true)).status, 503)
    })
    t.equal(countWith(visitors, 100), 200)
    host.release()
    await until('it has room again', async () => !(await capacity())?.isDiskFilling)
  })
}
