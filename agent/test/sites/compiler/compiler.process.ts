// runs: oldest-nginx-in-long

/** The compiler beside a real nginx. crashes.process.ts has crashes and a full disk. */
import { execFileSync } from 'node:child_process'
import { appendFileSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import t, { type Test } from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { hasCertificateCache } from '../../../src/nginx/nginx-binary.ts'
import { commandLineOf } from '../../../src/nginx/nginx-processes.ts'
import { NGINX } from '../../nginx-program.ts'
import { longTest } from '../../tier.ts'
import { signalProcess } from '../../whole-cluster/harness.ts'
import { renderedGateway } from './gateway.ts'

t.setTimeout(300_000)

const BAN = { 'deny/127.0.0.1': {} }
const NO_BAN = { 'deny/127.0.0.1': null }
const DRAFT = 'map $host $draft { default 1; }\n'
const POOL = { 'pool/shop': { servers: [{ address: '127.0.0.1:9' }] } }

async function settledGateway(t: Test, reload: 'auto' | 'manual') {
  const gateway = await renderedGateway(t)
  const rules = await gateway.startAgent({ reload })
  const compiler = gateway.startCompiler()
  await gateway.reaches('there are files', ({ written }) => written === 0)
  await gateway.startNginx()
  await gateway.compileNow()
  await gateway.isVerified()
  return { gateway, rules, compiler }
}

t.test('changes reach nginx, and an unfinished edit does not', async t => {
  const { gateway, rules } = await settledGateway(t, 'auto')
  t.equal(rules.service.hasSites(), true)
  rules.write(POOL)
  await gateway.reaches('nginx runs the pool', ({ isSettled }) => isSettled)
  const pool = statSync(join(gateway.generation, 'pool.conf'))
  t.equal(pool.mode & 0o777, 0o600)
  const index = rules.write(BAN)
  t.match(await gateway.reaches('nginx runs the ban', ({ isSettled }) => isSettled), {
    inForce: index,
    compiled: index,
    written: index,
    compiler: 'running',
    waiting: '',
    problem: '',
  })
  t.equal(await gateway.visit(), 403)
  t.equal(statSync(join(gateway.generation, 'pool.conf')).ino, pool.ino, 'is not written again')
  await gateway.isVerified()

  const { workers } = gateway
  rules.write({ 'deny/127.0.0.1': { reason: 'scan' } })
  await gateway.reaches('the index follows', ({ compiled }) => compiled === rules.index)
  t.strictSame(gateway.workers, workers, 'equal files need no reload')

  appendFileSync(gateway.path('nginx.conf'), '\n  # a note\n')
  writeFileSync(gateway.path('sites/notes.conf'), '# nothing yet\n')
  rules.write({ 'deny/10.0.0.1': {} })
  await gateway.reaches('comments hold nothing back', ({ isSettled }) => isSettled)

  writeFileSync(gateway.path('sites/draft.conf'), DRAFT)
  rules.write(NO_BAN)
  const held = await gateway.reaches('it waits', ({ waiting }) => waiting.includes('draft.conf'))
  const conditions = [{ reason: 'config-edited', subjects: [gateway.path('sites/draft.conf')] }]
  t.match(held, { written: rules.index, isSettled: false, conditions })
  t.equal(await gateway.visit(), 403)
  t.match(await gateway.compileNow(), { compiled: rules.index, isSettled: true, waiting: '' })
  t.equal(await gateway.visit(), 204)

  const { workers: beforeEdit } = gateway
  writeFileSync(gateway.path('sites/other.conf'), '# finished\n')
  await gateway.compileNow()
  t.notSame(gateway.workers, beforeEdit, 'an order loads an edit, also without a change of rules')

  appendFileSync(gateway.path('sites/draft.conf'), 'server {\n')
  rules.write({ ...BAN, 'pool/next': POOL['pool/shop'], 'redirect//old': { to: '/new' } })
  const broken = await gateway.compileNow()
  t.match(broken, { written: rules.index, isSettled: false, problem: /its own.*draft\.conf/s })
  writeFileSync(gateway.path('sites/draft.conf'), DRAFT)
  await gateway.reaches('the edit is undone', ({ isSettled }) => isSettled)
  t.equal(await gateway.visit(), 403)
})

t.test('with reload=manual it writes files, and follows what others do to nginx', async t => {
  const { gateway, rules, compiler } = await settledGateway(t, 'manual')
  const { workers } = gateway
  rules.write(BAN)
  const state = await gateway.reaches('it waits', ({ waiting }) => waiting.includes('manual'))
  t.match(state, { written: 1, compiled: 0 })
  t.strictSame(gateway.workers, workers)

  // With headers of its own, the server does not fit the generation.
  compiler.kill('SIGSTOP')
  gateway.writeSite('add_header X-Own 1;')
  await gateway.control.reload()
  compiler.kill('SIGCONT')
  await until('the mismatch is known', () => rules.workers.isMismatch)
  t.strictSame(rules.workers.verified, [])
  t.match(await gateway.compileNow(), { isSettled: true })
  await gateway.isVerified()

  await compiler.end('SIGTERM')
  t.equal(compiler.ended(), 'exit code 0')
  await gateway.reaches('it is missed', ({ compiler }) => compiler === 'absent')
  t.match(await gateway.compileNow(), { problem: /no compiler runs/ })
  const { generation } = gateway
  await gateway.stopNginx()
  await gateway.startNginx()
  t.equal(await gateway.visit(), 403, 'nginx starts with the ban')
  await gateway.startAgent({ reload: 'auto' }, false)
  gateway.startCompiler()
  await gateway.isVerified()
  t.match(gateway.rules.service.state(), {
    written: 1,
    compiled: 1,
    conditions: [{ reason: 'agent-behind' }],
  })
  t.equal(gateway.generation, generation, 'an agent that knows nothing changes nothing')

  gateway.rules.isTrusted = true
  await gateway.reaches('an older state is taken', ({ compiled }) => compiled === 0)
  t.equal(await gateway.visit(), 204)
})

longTest('a file that is written right after a reload does not keep the markers away', async t => {
  const { gateway, compiler } = await settledGateway(t, 'auto')
  await compiler.end()
  await gateway.control.reload()
  // Later than the rounding of start times.
  await sleep(100)
  gateway.writeSite()
  gateway.startCompiler()
  await gateway.isVerified()
  t.equal(await gateway.visit(), 204)
})

longTest('a new worker is no reload, also after a restart of the compiler', async t => {
  const { gateway, rules, compiler } = await settledGateway(t, 'auto')
  const killWorkers = async () => {
    const { workers } = gateway
    for (const pid of workers) signalProcess(pid, 'SIGKILL')
    await until('they are replaced', () => gateway.workers.some(pid => !workers.includes(pid)))
  }
  await killWorkers()
  await gateway.isVerified()
  gateway.writeSite('client_max_body_size 2m;')
  await compiler.end()
  gateway.startCompiler()
  rules.write(BAN)
  await gateway.reaches('it waits', ({ waiting }) => waiting.includes('shop.conf'))
  await gateway.isVerified()
  await killWorkers()
  await until('the old worker is forgotten', () =>
    rules.workers.verified.every(pid => gateway.workers.includes(pid)),
  )
  rules.write(POOL)
  const state = await gateway.reaches('it is written', ({ written }) => written === rules.index)
  t.match(state.waiting, /shop\.conf/)
  t.equal(await gateway.visit(), 204)
})

longTest('an edit from before its start waits, also if nginx refused that at first', async t => {
  const gateway = await renderedGateway(t)
  await gateway.startNginx()
  await gateway.visit()
  writeFileSync(gateway.path('sites/draft.conf'), 'server {\n')
  const rules = await gateway.startAgent({ reload: 'auto' })
  rules.write({ ...BAN, ...POOL, 'header//*': { headers: { 'X-A': 'b' } } })
  gateway.startCompiler()
  const state = await gateway.reaches('there are files', ({ written }) => written === 1)
  t.match(state.problem, /^nginx refuses its own configuration[^\n]*$/)
  writeFileSync(gateway.path('sites/draft.conf'), '# valid\n')
  await gateway.reaches('it waits', ({ waiting }) => waiting.includes('/sites'))
  t.ok(gateway.passesTest())
})

longTest('files that nginx refuses are not linked', async t => {
  const { gateway, rules } = await settledGateway(t, 'auto')
  rules.write(POOL)
  await gateway.compileNow()
  const [upstream] =
    /^upstream \S+/m.exec(readFileSync(join(gateway.generation, 'pool.conf'), 'utf8')) ?? []
  rules.write({ 'pool/shop': null })
  await gateway.compileNow()
  writeFileSync(gateway.path('sites/rival.conf'), `${upstream} { server 127.0.0.1:9; }\n`)
  const { generation } = gateway
  rules.write(POOL)
  t.match(await gateway.compileNow(), { isSettled: false, problem: /refuses them.*duplicate/ })
  t.equal(gateway.generation, generation)
  rmSync(gateway.path('sites/rival.conf'))
  t.match(await gateway.compileNow(), { isSettled: true, problem: '' })
})

longTest('old workers keep their clients, and bound the reloads', async t => {
  const gateway = await renderedGateway(t)
  const rules = await gateway.startAgent({ reload: 'auto', fillsMemory: true })
  gateway.writeSite(
    'client_header_timeout 1h; location /hold { proxy_pass http://127.0.0.1:9; client_body_timeout 1h; }',
  )
  await gateway.startNginx()
  gateway.startCompiler()
  await gateway.reaches('nginx has rules', ({ isSettled }) => isSettled)
  let closed = 0
  for (let round = 0; round < 4; round++) {
    const client = connect(gateway.node.gatewayPort, gateway.node.host)
    client
      .on('close', () => closed++)
      .on('error', () => {})
      .resume()
    t.teardown(() => client.destroy())
    client.write('POST /hold HTTP/1.1\r\nHost: shop.example\r\nContent-Length: 9\r\n\r\n')
    await gateway.visit()
    rules.write({ [`deny/10.0.0.${round}`]: {} })
    await gateway.compileNow()
  }
  t.equal(closed, 0)
  if (!rules.service.state().hasMemory) return
  rules.write(POOL)
  await gateway.reaches('it waits', ({ waiting }) => waiting.startsWith('4 generations'))
})

longTest('a binary upgrade, and a stopped nginx', async t => {
  const gateway = await renderedGateway(t)
  const rules = await gateway.startAgent({ reload: 'auto' })
  // Only a daemon can be upgraded.
  const args = ['-p', gateway.node.prefix, '-c', gateway.path('nginx.conf')]
  execFileSync(NGINX, args, { stdio: 'ignore' })
  const old = await until('nginx runs', () => gateway.control.masterPid())
  t.teardown(() => {
    for (const pid of [old, gateway.control.masterPid() ?? old]) {
      if (commandLineOf(pid).includes(gateway.node.prefix)) signalProcess(pid, 'SIGTERM')
    }
  })
  gateway.startCompiler()
  await gateway.reaches('nginx has rules', ({ isSettled }) => isSettled)
  signalProcess(old, 'SIGUSR2')
  await gateway.reaches('it is noticed', ({ waiting }) => waiting.includes('binary upgrade'))
  rules.write(BAN)
  signalProcess(old, 'SIGQUIT')
  await gateway.reaches('the new master is reloaded', ({ isSettled }) => isSettled)
  t.equal(await gateway.visit(), 403)
  signalProcess(gateway.control.masterPid(), 'SIGTERM')
  await gateway.reaches('nginx is missed', ({ waiting }) => waiting.includes('not running'))
  rules.write(NO_BAN)
  t.match(await gateway.compileNow(), { written: rules.index, compiled: null, inForce: null })
})

longTest('snippets without the link, a second compiler, and a removed link', async t => {
  const gateway = await renderedGateway(t)
  const snippet = gateway.path('snippets/raft-nginx/rules-http.conf')
  writeFileSync(snippet, readFileSync(snippet, 'utf8').replace(/^include raft-compiled.*/m, ''))
  await gateway.startNginx()
  const rules = await gateway.startAgent({ reload: 'auto' })
  rules.write(BAN)
  gateway.startCompiler()
  await gateway.reaches('there are files', ({ written }) => written === 1)
  t.match(await gateway.compileNow(), { compiled: null, problem: /does not include raft-compiled/ })
  for (const directory of [gateway.directory, `${gateway.directory}2`]) {
    const second = gateway.startCompiler({}, directory)
    await until('it has ended', second.ended)
    t.match(second.output(), /another compiler/)
  }
  const { generation } = gateway
  rmSync(gateway.path('raft-compiled'))
  await until('the link is back', () =>
    statSync(gateway.path('raft-compiled'), { throwIfNoEntry: false }),
  )
  t.not(gateway.generation, generation)
})

longTest("keepalive_min_timeout is never a duplicate of the operator's", async t => {
  const { gateway, rules } = await settledGateway(t, 'auto')
  rules.write(BAN)
  t.match(await gateway.compileNow(), { isSettled: true })
  // It came with that cache.
  if (!hasCertificateCache(NGINX)) return
  writeFileSync(gateway.path('sites/own.conf'), 'keepalive_min_timeout 1s;\n')
  t.ok(gateway.passesTest())
  rules.write(NO_BAN)
  t.match(await gateway.compileNow(), { isSettled: true, problem: '' })
})
