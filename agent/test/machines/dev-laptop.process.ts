/** `dev`, `test()`, the client and remote commands on a host that has as little of Linux as a mount namespace can hide. */
import { execFileSync, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdirSync, readdirSync, readFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { dirname, join } from 'node:path'
import t from 'tap'
import { DEFAULT_SHAPE, ROOT } from '../../../scripts/lib/layout.ts'
import { commandLine, withDescendants } from '../../../scripts/lib/processes.ts'
import { until } from '../../../scripts/lib/until.ts'
import { freeBasePort, temporaryDirectory } from '../whole-cluster/harness.ts'
import { copyOfPackage, Project } from './project.ts'

const timeout = 300_000
t.setTimeout(timeout)

const APP = `import { defineMachine } from 'raft-nginx/machine'
export default defineMachine({
  name: 'votes',
  migrations: ['CREATE TABLE votes (who TEXT)'],
  public: ['vote', 'all'],
  commands: {
    vote(db, { who }, { reject }) {
      if (who === 'eve') return reject('BANNED', { status: 409, message: 'eve may not vote' })
      db.prepare('INSERT INTO votes VALUES (?)').run(who)
    },
  },
  queries: { all: db => db.prepare('SELECT who FROM votes').pluck().all() },
})
`
const UNSHARE = ['unshare', '--map-root-user', '--mount']
const HIDE = `set -e
for path in /proc /sys /dev/shm; do mount -t tmpfs -o ro none $path; done
[ ! -e /usr/bin/bwrap ] || mount --bind /dev/null /usr/bin/bwrap
exec env "$@"`
const skip = spawnSync('unshare', [...UNSHARE.slice(1), 'true']).status !== 0 && 'needs namespaces'

const program = copyOfPackage(t)

async function vote(port: number, who: string): Promise<number> {
  const init = { method: 'POST', body: JSON.stringify({ who }) }
  return (await fetch(`http://127.0.0.1:${port}/vote`, init)).status
}

t.test('without /proc, /dev/shm, tools and a short TMPDIR', { skip, timeout }, async t => {
  const tmp = join(temporaryDirectory(t), 'long'.repeat(25))
  mkdirSync(tmp)
  const wrapper = [...UNSHARE, 'sh', '-c', HIDE, 'sh', `TMPDIR=${tmp}`, 'PATH=/nowhere']
  const project = new Project(t, program, wrapper)
  const port = await freeBasePort(DEFAULT_SHAPE)
  const run = (...words: string[]): string =>
    execFileSync(words[0], words.slice(1), { cwd: project.folder, encoding: 'utf8' })
  const command = (...args: string[]): string =>
    run(...project.command, '--endpoint', `127.0.0.1:${port + 85}`, `--token=${token}`, ...args)
  project.save('app.mjs', APP)
  const dev = project.start(t, 'dev', 'app.mjs', '--base-port', `${port}`)
  const token = await dev.prints(/(?<=token {2})[\w-]{43}/)
  await dev.prints(/version 1 of votes runs/)
  const bootstrap = `http://127.0.0.1:${port + 85}/v1/cluster/acl/bootstrap`
  t.equal((await fetch(bootstrap, { method: 'POST' })).status, 403, 'nobody is an operator')
  t.equal(await vote(port, 'ann'), 200)
  t.equal(await vote(port, 'eve'), 409)
  await dev.prints(/POST \/vote 409 BANNED \d+ ms {2}eve may not vote/)
  t.match(command('machine', 'query', 'votes', 'SELECT who FROM votes'), /ann/)
  t.match(command('machine', 'show'), /node0: running/)
  project.save('app.mjs', APP.replace('eve may', 'she may'))
  await dev.prints(/version 2 of votes runs/)

  project.save(
    'use.mjs',
    `import { connect } from 'raft-nginx/client'
    import votes from './app.mjs'
    const tested = votes.test()
    await tested('POST /vote', { json: { who: 'bob' } })
    const client = connect(['http://127.0.0.1:${port + 85}'])
    console.log(JSON.stringify([await tested('GET /all'), await client.machine('votes')('GET /all')]))`,
  )
  mkdirSync(join(project.folder, 'node_modules'))
  run('ln', '-s', join(program, '../../../..'), 'node_modules/raft-nginx')
  t.equal(run(...wrapper, process.execPath, 'use.mjs'), '[["bob"],["ann"]]\n')
  t.equal(await vote(port, 'cy'), 200)
  t.equal(await dev.stop(), 0)
  const left = readdirSync(tmp, { recursive: true }).filter(path => `${path}`.includes('of-votes'))
  t.strictSame(left, [], 'the agent has had the time to delete the database')
})

t.test('nothing outlives a killed dev', { timeout }, async t => {
  const project = new Project(t, program)
  const port = await freeBasePort(DEFAULT_SHAPE)
  const start = () => project.start(t, 'dev', 'app.mjs', '--base-port', `${port}`, '--data', 'data')
  project.save('app.mjs', APP)
  const first = start()
  await first.prints(/version 1 of votes runs/)
  await vote(port, 'ann')
  const pids = withDescendants(first.pid)
  t.ok(pids.length >= 4, 'dev, the agent, the site manager and the state machine')
  await first.stop('SIGKILL')
  await until('all have ended', () => pids.every(pid => commandLine(pid) === ''))
  const { server } = JSON.parse(readFileSync(join(project.folder, 'data/node0/agent.json'), 'utf8'))
  t.notOk(existsSync(dirname(server.socket)), 'its temporary files are gone')

  start()
  const all = () => fetch(`http://127.0.0.1:${port}/all`).catch(() => null)
  const response = await until('its port is open', all, 60_000)
  t.strictSame(await response.json(), ['ann'], 'the first request waits for the agent')
})

t.test('what keeps dev from starting gets one line with the remedy', { timeout }, async t => {
  const project = new Project(t, program)
  const port = await freeBasePort(DEFAULT_SHAPE)
  project.save('app.mjs', APP)
  const refusal = (env: object, ...args: string[]): string => {
    const words = [program, 'dev', ...args, '--base-port', `${port}`]
    const options = { cwd: project.folder, env: { ...process.env, ...env }, timeout: 60_000 }
    const { stdout, stderr } = spawnSync(process.execPath, words, options)
    return `${stdout}${stderr}`
  }
  t.match(refusal({ TMPDIR: '/nowhere' }, 'app.mjs'), /^raft-nginx: ENOENT.*; set TMPDIR.*\n$/)
  t.match(refusal({}, 'app.mjs', '--data', 'app.mjs'), /^raft-nginx: ENOTDIR.* --data\n$/)
  const other = createServer().listen(port + 286, '127.0.0.1')
  t.teardown(() => void other.close())
  await once(other, 'listening')
  t.match(refusal({}), /^raft-nginx: .*EADDRINUSE.* --base-port\n$/, "the last agent's Raft port")
})

t.test('a relative TMPDIR, and an agent that is killed', { timeout }, async t => {
  const project = new Project(t, program, ['env', 'TMPDIR=.'])
  project.save('app.mjs', APP)
  const port = await freeBasePort(DEFAULT_SHAPE)
  const dev = project.start(t, 'dev', 'app.mjs', '--base-port', `${port}`, '--data', 'data')
  await dev.prints(/version 1 of votes runs/)
  const agent = withDescendants(dev.pid).find(pid => commandLine(pid).includes('agent.json'))
  process.kill(agent as number, 'SIGKILL')
  await dev.prints(/the agent of node0 has exited: it got the signal SIGKILL/)
})

t.test('no two files of the clone or the package differ only in case', t => {
  const paths = ['agent', 'njs', 'nginx', 'scripts', 'docker', 'build/njs'].flatMap(folder =>
    readdirSync(join(ROOT, folder), { recursive: true }).map(path =>
      `${folder}/${path}`.toLowerCase(),
    ),
  )
  t.strictSame(
    paths.sort().filter((path, at) => path === paths[at + 1]),
    [],
  )
  t.end()
})
