/** What a module gets of its host, and whom `machine show` blames if it cannot start there. */
import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { join } from 'node:path'
import t from 'tap'
import { startAgent } from '../../../scripts/lib/agent-server.ts'
import { start, stop } from '../../../scripts/lib/operations.ts'
import { until } from '../../../scripts/lib/until.ts'
import { listen } from '../../src/shared/os/sockets.ts'
import { signalProcess, startCluster, temporaryDirectory } from '../cluster/harness.ts'
import { machinePid, Operator, send } from './deployed.ts'

t.setTimeout(300_000)

const top = temporaryDirectory(t)
const [hostFault, codeFault, preload] = ['host', 'code', 'preload.cjs'].map(name => join(top, name))
writeFileSync(
  preload,
  `if (process.argv[1]?.includes('modules/process') && require('fs').existsSync('${hostFault}'))
    throw new Error('this host is broken')`,
)

const sourceOf = (name: string): string => `import fs from 'node:fs'
import os from 'node:os'
import { Hono } from 'hono'
import { defineMachine } from 'raft-nginx/machine'
const folder = fs.mkdtempSync(os.tmpdir() + '/')
if (!folder.includes('/modules/')) throw new Error('a shared TMPDIR')
if (fs.existsSync('${codeFault}')) {
  fs.appendFileSync('/dev/stderr', 'giving up')
  process.exit(3)
}
export default defineMachine({
  name: '${name}', migrations: ['CREATE TABLE t (n)'], commands: { add() {} },
  routes: () => new Hono()
    .get('/folder', c => c.text(folder))
    .get('/sees', c => c.json(fs.existsSync(c.req.query('path')))),
})`

const cluster = await startCluster(t, { nodes: 1, compiler: 'auto' })
const [node] = cluster.nodes
const operator = new Operator(t, cluster)
await operator.deploy('shop.js', sourceOf('shop'))
const skip = (await operator.shown('shop')).withoutSandbox?.[0]?.reason ?? false
const untilRunning = () =>
  until('it runs', async () => (await send(node, 'shop/folder')).status === 200, 60_000)
const sees = async (name: string, path: string) =>
  (await send(node, `${name}/sees?path=${path}`)).text

t.test("no module sees another's temporary files", { skip }, async t => {
  await operator.deploy('blog.js', sourceOf('blog'))
  const { text: folder } = await send(node, 'shop/folder')
  t.strictSame([await sees('shop', folder), await sees('blog', folder)], ['true', 'false'])
  await operator.run('machine', 'remove', 'blog', '--yes')
})

t.test('the FastCGI and uwsgi sockets of sites are hidden', { skip }, async t => {
  const www = join(node.directory, '../www')
  for (const path of [www, join(top, 'run')]) mkdirSync(path, { recursive: true })
  const sockets = ['php', 'uwsgi', 'http'].map(name => join(top, 'run', name))
  for (const path of sockets) {
    const server = createServer(socket => socket.destroy())
    await listen(server, { path }, 0o666)
    t.teardown(() => server.close())
  }
  const [php, uwsgi, http] = sockets.map(path => `unix:${path}`)
  const paths = `--path /php --directory ${www} --php ${php} --path /py --to ${uwsgi} --protocol uwsgi`
  await operator.run(...`site set a.example --tls off --force --to ${http} ${paths}`.split(' '))
  const seen = async () => `${await Promise.all(sockets.map(path => sees('shop', path)))}`
  await until('the module has a new sandbox', async () => (await seen()) === 'false,false,true')
  await stop(node)
  await start(cluster.place, node)
  await untilRunning()
  t.equal(await seen(), 'false,false,true', 'from its first request after a restart')
})

/** @returns what `machine show` prints while the module is down */
async function shownWith(fault: string): Promise<string> {
  writeFileSync(fault, '')
  signalProcess(machinePid(node, 'shop'), 'SIGKILL')
  await until('it is down', async () => (await operator.shown('shop')).nodes[0].state === 'down')
  return operator.run('machine', 'show')
}

t.test('a fault of the host', async t => {
  await stop(node)
  await startAgent(node, { NODE_OPTIONS: `--require ${preload}` })
  await untilRunning()
  const shown = await shownWith(hostFault)
  t.match(shown, /cannot start\n.*Its code has not run/)
  t.match(shown, /before any of the module's code ran: it exited with status 1\. It printed:/)
  t.match(shown, /\| Error: this host is broken/)
  t.notMatch(shown, /corrected version/)
  const { stderr } = await operator.tryDeploy('shop.js', `${sourceOf('shop')};0`)
  t.match(stderr, /before any of the module's code ran[\s\S]*this host is broken/)
  rmSync(hostFault)
  await untilRunning()
  t.strictSame((await operator.shown('shop')).problems, [], 'it counts as no crash of the code')
})

t.test('a fault of the code', async t => {
  const shown = await shownWith(codeFault)
  t.match(shown, /cannot start\n.*deploy a corrected version/)
  t.match(shown, /has ended in load: it exited with status 3\. It printed:\n.*\| giving up/)
})
