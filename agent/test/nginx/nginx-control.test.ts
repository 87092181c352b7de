// tier: rest
// runs: oldest-nginx

/** Runs nginx in a temporary directory, where it listens on a unix socket. */

import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, realpathSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { request } from 'node:http'
import { type AddressInfo, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import t, { type Test } from 'tap'
import { childrenOf, commandLine, launch, type Started } from '../../../scripts/lib/processes.ts'
import { until } from '../../../scripts/lib/until.ts'
import { NginxControl } from '../../src/nginx/nginx-control.ts'
import { openFilesOf } from '../../src/nginx/nginx-processes.ts'
import { NGINX } from '../nginx-program.ts'
import { signalProcess } from '../whole-cluster/harness.ts'

const RELOAD_MS = 3_000
const MAIN = 'pid nginx.pid; error_log error.log;'

class Nginx {
  readonly #directory: string
  readonly #child: Started
  readonly #main: string
  readonly #workerCount: number
  readonly control: NginxControl

  constructor(owner: Test, workers: number, top = MAIN) {
    this.#main = top
    const directory = realpathSync(mkdtempSync(join(tmpdir(), 'control-')))
    this.#directory = directory
    this.#workerCount = workers
    this.configure(workers, 'one')
    const main = join(directory, 'nginx.conf')
    this.#child = launch({
      program: NGINX,
      args: ['-p', directory, '-c', main, '-g', 'daemon off;'],
    })
    owner.teardown(async () => {
      for (const pid of this.workers()) process.kill(pid, 'SIGCONT')
      await this.#child.end('SIGTERM')
      rmSync(directory, { recursive: true, force: true })
    })
    const paths = { binary: NGINX, mainFile: main, prefix: directory, pidFile: null }
    this.control = new NginxControl(paths, RELOAD_MS)
  }

  get log(): string {
    return readFileSync(join(this.#directory, 'error.log'), 'utf8')
  }

  pathOf(name: string): string {
    return join(this.#directory, name)
  }

  configure(workers: number, answer: string, more = '', main = this.#main): void {
    const text = `worker_processes ${workers}; ${main}
events {}
http {
  access_log off;
  ${['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map(name => `${name}_temp_path temp-${name};`).join(' ')}
  server { listen unix:nginx.sock; location / { return 200 "${answer}"; } }
  ${more}
}
`.replace('unix:nginx.sock', `unix:${join(this.#directory, 'nginx.sock')}`)
    writeFileSync(join(this.#directory, 'new.conf'), text)
    renameSync(join(this.#directory, 'new.conf'), join(this.#directory, 'nginx.conf'))
  }

  async starts(): Promise<void> {
    await until('it answers', async () => (await this.answer()) === 'one')
    await until('all workers run', () => this.workers().length === this.#workerCount)
  }

  workers(): number[] {
    const master = this.#child.pid
    return childrenOf(master).filter(pid => /nginx: worker process$/.test(commandLine(pid)))
  }

  answer(): Promise<string> {
    return new Promise(resolve => {
      const socketPath = join(this.#directory, 'nginx.sock')
      const asking = request({ socketPath, path: '/', agent: false }, answer => {
        let text = ''
        answer.setEncoding('utf8').on('data', (more: string) => {
          text += more
        })
        answer.on('end', () => resolve(text))
      })
      asking.on('error', error => resolve(error.message))
      asking.end()
    })
  }
}

t.test('after a reload all answers come from the new configuration', async t => {
  const nginx = new Nginx(t, 2)
  await nginx.starts()
  nginx.configure(2, 'two')
  t.strictSame(await nginx.control.reload(), { kind: 'reloaded' })
  for (let asked = 0; asked < 20; asked++) t.equal(await nginx.answer(), 'two')
})

t.test(
  'a worker that replaces a killed one does not make a refused reload look successful',
  async t => {
    const nginx = new Nginx(t, 1)
    await nginx.starts()
    const [worker] = nginx.workers()
    nginx.configure(1, 'two', 'nonsense;')
    const reload = nginx.control.reload()
    await until('it is refused', () => nginx.log.includes('nonsense'))
    signalProcess(worker, 'SIGKILL')
    const found = await reload
    t.match(found, { kind: 'refused', message: /unknown directive "nonsense"/ })
    t.notMatch(found, { message: /exited/ })
  },
)

t.test('a killed and a suspended worker do not make a successful reload look refused', async t => {
  const nginx = new Nginx(t, 3)
  await nginx.starts()
  const [hangs, dies] = nginx.workers()
  signalProcess(hangs, 'SIGSTOP')
  nginx.configure(3, 'two')
  const reload = nginx.control.reload()
  signalProcess(dies, 'SIGKILL')
  t.strictSame(await reload, { kind: 'reloaded' })
})

t.test('the workers of a reload that was under way do not count as reloaded', async t => {
  const nginx = new Nginx(t, 1)
  await nginx.starts()
  // The master waits at each of these pipes until it is opened for writing.
  const directory = t.testdir()
  const first = join(directory, 'first')
  const second = join(directory, 'second')
  execFileSync('mkfifo', [first, second])
  const master = nginx.control.masterPid() ?? 0
  nginx.configure(1, 'outdated', `include ${first};`)
  nginx.control.signalReload()
  await until('it reads the outdated file', () =>
    [...openFilesOf(master).values()].some(path => path.endsWith('/nginx.conf')),
  )
  nginx.configure(1, 'two', `include ${second};`)
  const afterReload = nginx.control.reload().then(async ({ kind }) => [kind, await nginx.answer()])
  await writeFile(first, '')
  await until('the first reload is over', async () => (await nginx.answer()) === 'outdated')
  await Promise.race([afterReload, sleep(400)])
  await writeFile(second, '')
  t.strictSame(await afterReload, ['reloaded', 'two'])
})

t.test('two processes of ours never reload at the same time', async t => {
  const pidFile = join(t.testdir(), 'nginx.pid')
  const steps: string[] = []
  const reload = (name: string) =>
    new NginxControl({ binary: '', mainFile: '', prefix: null, pidFile }).exclusively(async () => {
      steps.push(`${name} begins`)
      await new Promise(resolve => setImmediate(resolve))
      steps.push(`${name} ends`)
    })
  await Promise.all([reload('companion'), reload('compiler')])
  t.strictSame(steps, ['companion begins', 'companion ends', 'compiler begins', 'compiler ends'])
})

t.test('nginx keeps a pid file when the directive changes', async t => {
  const nginx = new Nginx(t, 1)
  await nginx.starts()
  const master = nginx.control.masterPid()
  for (const pidFile of ['./nginx.pid', 'other.pid', 'nginx.pid']) {
    nginx.configure(1, pidFile, '', `pid ${pidFile}; error_log error.log;`)
    t.strictSame(await nginx.control.reload(), { kind: 'reloaded' })
    t.equal(await nginx.answer(), pidFile)
    t.equal(readFileSync(nginx.pathOf(pidFile), 'utf8'), `${master}\n`)
  }
})

t.test('a failed reload has its reason, wherever nginx logs', async t => {
  const other = createServer().listen(0, '127.0.0.1')
  t.teardown(() => other.close())
  await once(other, 'listening')
  const taken = `server { listen 127.0.0.1:${(other.address() as AddressInfo).port}; }`
  const silent = 'pid nginx.pid; error_log /dev/null;'
  const cases: [before: string, after: string, http: string, reason: RegExp][] = [
    [silent, silent, 'nonsense;', /unknown directive "nonsense"/],
    [silent, silent, taken, /cannot listen on 127.0.0.1:\d+ .*another program uses that port/],
    [MAIN, 'pid nginx.pid; error_log new.log;', taken, /Address already in use/],
    [MAIN, `${MAIN} working_directory /nowhere;`, '', /chdir\("\/nowhere"\) failed/],
    [`${MAIN} # deleted`, MAIN, 'nonsense;', /unknown directive "nonsense"/],
  ]
  const check = async ([before, after, http, reason]: (typeof cases)[number]) => {
    const nginx = new Nginx(t, 1, before)
    await nginx.starts()
    if (before.endsWith('deleted')) rmSync(nginx.pathOf('error.log'))
    nginx.configure(1, 'two', http, after)
    t.match(await nginx.control.reload(), { kind: 'refused', message: reason })
  }
  await Promise.all(cases.map(check))
})
