// tier: long

/** The compiler notices each reload of the operator's, whenever it looks. The test decides when that is. */
import { appendFileSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import t, { type Test } from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { childrenOf, openFilesOf } from '../../../src/nginx/nginx-processes.ts'
import { Configuration } from '../../../src/sites/compiler/process/configuration.ts'
import { Generations } from '../../../src/sites/compiler/process/generations.ts'
import { RunningNginx } from '../../../src/sites/compiler/process/running-nginx.ts'
import { NGINX } from '../../nginx-program.ts'
import { signalProcess } from '../../whole-cluster/harness.ts'
import { renderedGateway } from './gateway.ts'

/** Longer than the rounding of start times. */
const TICK_MS = 50
const TIMEOUT_MS = 120_000

t.setTimeout(2 * TIMEOUT_MS)

async function watchedNginx(t: Test) {
  const gateway = await renderedGateway(t)
  const { control, directory } = gateway
  const paths = {
    binary: NGINX,
    mainFile: gateway.path('nginx.conf'),
    prefix: gateway.node.prefix,
    pidFile: null,
    linkName: 'raft-compiled',
    workDirectory: directory,
  }
  mkdirSync(directory, { recursive: true })
  await gateway.startNginx()
  const configuration = new Configuration(paths)
  const generations = new Generations(paths, () => {})
  const watch = () => new RunningNginx({ control, configuration, generations, directory })
  const editedFileOf = async (nginx: RunningNginx): Promise<string | null> => {
    await until('the workers are known', async () => {
      await nginx.look()
      return nginx.state === 'running'
    })
    await configuration.refresh()
    return nginx.editedFile
  }
  let size = 1
  const edit = async (): Promise<void> => {
    gateway.writeSite(`client_max_body_size ${++size}m;`)
    await sleep(TICK_MS)
  }
  return { gateway, watch, editedFileOf, edit }
}

async function reloadsEndTheWait(t: Test): Promise<void> {
  const { gateway, watch, editedFileOf, edit } = await watchedNginx(t)
  const { control } = gateway
  const site = gateway.path('sites/shop.conf')
  const master = control.masterPid() ?? 0
  const reload = async (): Promise<void> => {
    await control.reload()
    await until('the old workers are gone', () => control.drainingWorkers() === 0)
  }
  let nginx = watch()
  t.equal(await editedFileOf(nginx), null)

  await edit()
  t.equal(await editedFileOf(nginx), site)
  for (let count = 0; count < 3; count++) await reload()
  t.equal(await editedFileOf(nginx), null)

  await edit()
  const descriptors = () => [...openFilesOf(master).keys()].join()
  const before = descriptors()
  // The logs get the same descriptors again after two or three reloads.
  for (let count = 0; count < 4; count++) {
    await reload()
    if (descriptors() === before) break
  }
  t.equal(await editedFileOf(nginx), null, 'several reloads between two looks')

  await edit()
  const { workers } = gateway
  const deadline = performance.now() + 20_000
  control.signalReload()
  // As often as possible, so that one look falls between the reading of the files and the new workers.
  while (gateway.workers.every(pid => workers.includes(pid)) && performance.now() < deadline)
    await nginx.look()
  t.equal(await editedFileOf(nginx), null, 'looks during the reload')

  await edit()
  await control.reload()
  await sleep(TICK_MS)
  appendFileSync(gateway.path('nginx.conf'), '# a note\n')
  writeFileSync(gateway.path('sites/.shop.conf.swp'), '')
  t.equal(await editedFileOf(nginx), null, 'writes without meaning before the first look')

  await control.reload()
  await sleep(TICK_MS)
  await edit()
  t.equal(await editedFileOf(nginx), site, 'an edit before the first look')
  await control.reload()
  t.equal(await editedFileOf(nginx), null)

  await edit()
  const slow = gateway.workers
  const children = childrenOf(master).length
  nginx = watch()
  for (const pid of slow) signalProcess(pid, 'SIGSTOP')
  try {
    control.signalReload()
    await until('there are new workers', () => childrenOf(master).length > children)
    await sleep(10 * TICK_MS)
    await nginx.look()
  } finally {
    for (const pid of slow) signalProcess(pid, 'SIGCONT')
  }
  await until('the old workers have ended', () => !gateway.workers.some(pid => slow.includes(pid)))
  t.equal(await editedFileOf(nginx), null, 'a new compiler, and old workers that are slow to stop')

  const loaded = readFileSync(site)
  await edit()
  const killed = gateway.workers
  for (const pid of killed) signalProcess(pid, 'SIGKILL')
  await until('they are replaced', () => gateway.workers.some(pid => !killed.includes(pid)))
  t.equal(await editedFileOf(nginx), site, 'new workers without a reload')
  writeFileSync(site, loaded)
  t.equal(await editedFileOf(nginx), null, 'that edit is undone')
}

t.test('a reload ends the wait for an edit', { timeout: TIMEOUT_MS }, reloadsEndTheWait)
