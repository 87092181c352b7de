// tier: long

/** A crash at any point, or a full disk, leaves files with which nginx starts. Needs permission to mount. */
import { spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import t from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { inside, isInside } from '../../../../scripts/net/inside.ts'
import { run } from '../../../../scripts/net/tools.ts'
import { CRASH_POINTS } from '../../../src/sites/compiler/process/generations.ts'
import { renderedGateway } from './gateway.ts'

t.setTimeout(300_000)

if (isInside()) tests()
else if (spawnSync('unshare', ['--mount', 'true']).status === 0) {
  // In a mount namespace, no mount remains even if this process is killed.
  const command = [process.execPath, ...process.execArgv, fileURLToPath(import.meta.url)]
  process.exitCode = await inside('mounts', command)
} else t.pass('not run', { skip: 'no permission to mount' })

function tests(): void {
  t.test('a crash leaves the old generation or the new one', async t => {
    const gateway = await renderedGateway(t)
    const rules = await gateway.startAgent({ reload: 'auto' })
    await gateway.startNginx()
    for (const [round, point] of CRASH_POINTS.entries()) {
      const compiler = gateway.startCompiler()
      await gateway.reaches('nginx runs the rules', ({ isSettled }) => isSettled)
      t.notOk(readdirSync(join(gateway.directory, 'generations')).some(name => name[0] === '.'))
      await compiler.end('SIGTERM')
      const [before, after] = round % 2 === 0 ? [204, 403] : [403, 204]
      t.equal(await gateway.visit(), before)
      rules.write({ 'deny/127.0.0.1': after === 403 ? {} : null })
      const crashing = gateway.startCompiler({ RAFT_NGINX_FAIL: `compiler:${point}:kill@1` })
      t.equal(await until('it has crashed', crashing.ended), 'signal SIGKILL')
      await gateway.stopNginx()
      await gateway.startNginx()
      const isLinked = point === 'linked' || point === 'reloading'
      t.equal(await gateway.visit(), isLinked ? after : before, point)
    }
  })

  t.test('a full disk leaves the previous generation, and the compiler goes on', async t => {
    const gateway = await renderedGateway(t)
    const { directory } = gateway
    mkdirSync(directory)
    await run('mount', ['-t', 'tmpfs', '-o', 'size=1m', 'tmpfs', directory])
    t.teardown(() => run('umount', ['--lazy', directory]))
    const rules = await gateway.startAgent({ reload: 'auto' })
    rules.write({ 'deny/127.0.0.1': {} })
    await gateway.startNginx()
    const compiler = gateway.startCompiler()
    await gateway.reaches('nginx runs the ban', ({ isSettled }) => isSettled)
    const filler = join(directory, 'filler')
    t.throws(() => writeFileSync(filler, Buffer.alloc(2 ** 20)), { code: 'ENOSPC' })
    rules.write({ 'deny/127.0.0.1': null })
    t.match(await gateway.compileNow(), { written: 1, isSettled: false, problem: /no space/ })

    await compiler.end()
    await gateway.stopNginx()
    await gateway.startNginx()
    t.equal(await gateway.visit(), 403)
    gateway.startCompiler()
    await gateway.isVerified()
    await gateway.reaches('it fails again', ({ problem }) => problem.includes('no space'))
    rmSync(filler)
    await gateway.reaches('it recovers', ({ isSettled, problem }) => isSettled && problem === '')
    t.equal(await gateway.visit(), 204)
    t.ok(existsSync(join(directory, 'current/http.conf')))
  })
}
