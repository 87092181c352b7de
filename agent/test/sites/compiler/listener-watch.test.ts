// tier: rest

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import t, { type Test } from 'tap'
import type { HostListener } from '../../../src/nginx/host-listeners.ts'
import { hasOnlyOpened, ListenerWatch } from '../../../src/sites/compiler/process/listener-watch.ts'

const HTTP = { address: '0.0.0.0', port: 80 }
const HTTPS = { address: '0.0.0.0', port: 443 }

/** A master with two workers; a line on its input ends one. */
async function startMaster(t: Test) {
  const script =
    'sleep 600 & a=$!; sleep 600 & b=$!; echo; read _; kill $a; wait $a; echo; read _; kill $b; wait'
  const master = spawn('sh', ['-c', script])
  t.teardown(async () => {
    master.stdin.end()
    await once(master, 'exit')
  })
  await once(master.stdout, 'data')
  const endWorker = () => {
    master.stdin.write('\n')
    return once(master.stdout, 'data')
  }
  return { pid: master.pid ?? 0, endWorker }
}

function watchOf(found: HostListener[]) {
  let reads = 0
  const watch = new ListenerWatch(async () => {
    reads++
    return found
  })
  return { watch, reads: () => reads }
}

t.test('the kernel is asked again when asked for, or when nginx has other workers', async t => {
  const { pid, endWorker } = await startMaster(t)
  const found = [{ ...HTTP, isOfNginx: true }]
  const { watch, reads } = watchOf(found)
  for (const _ of [1, 2, 3]) t.strictSame(await watch.look(pid, [HTTP], true), found)
  t.strictSame([reads(), watch.isAssumed], [1, true])
  await watch.look(pid, [HTTP], false)
  t.strictSame([reads(), watch.isAssumed], [2, false])
  await endWorker()
  await watch.look(pid, [HTTP], true)
  t.equal(reads(), 3)
})

t.test('nothing is assumed while somebody else may take a port of the sites', async t => {
  const { pid } = await startMaster(t)
  const { watch, reads } = watchOf([{ ...HTTP, isOfNginx: true }])
  for (const _ of [1, 2]) await watch.look(null, [HTTP], true)
  t.equal(reads(), 2, 'nginx is stopped')
  for (const _ of [1, 2]) await watch.look(pid, [HTTP, HTTPS], true)
  t.equal(reads(), 4, 'nginx has not loaded the newest generation')
})

t.test('sites are rendered again unless nginx has only opened their own sockets', async t => {
  const socket = { address: '0.0.0.0', port: 443 }
  const own = { ...socket, isOfNginx: true }
  t.equal(hasOnlyOpened([], [own], [socket]), true)
  t.equal(hasOnlyOpened([], [{ ...own, isOfNginx: false }], [socket]), false, 'another program')
  t.equal(hasOnlyOpened([], [{ ...own, address: '127.0.0.1' }], [socket]), false, 'another address')
  t.equal(hasOnlyOpened([own], [], [socket]), false, 'a socket that may have been in the way')
})
