/** The whole directory of a local cluster is on a disk that loses power right after the first start. */

import { execFile } from 'node:child_process'
import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t, { type Test } from 'tap'
import { Disks, whyNoPowerCuts } from '../../../scripts/faults/disks.ts'
import {
  DEFAULT_SHAPE,
  gatewayUrl,
  hostsOf,
  ROOT,
  savedPlace,
  shapeFile,
} from '../../../scripts/lib/layout.ts'
import { processesUsing, signalIfAlive } from '../../../scripts/lib/processes.ts'
import { until } from '../../../scripts/lib/until.ts'
import { succeed } from '../sites/certificates/sites.ts'
import { Served } from '../sites/site/served.ts'
import { longTest } from '../tier.ts'
import { freeBasePort, temporaryDirectory } from './harness.ts'

t.setTimeout(600_000)

const WAIT_MS = 60_000
const skip = (await whyNoPowerCuts()) ?? false

function killAll(directory: string): Promise<unknown> {
  return until('all processes have ended', () => {
    const left = processesUsing(directory)
    for (const pid of left) signalIfAlive(pid, 'SIGKILL')
    return left.length === 0
  })
}

async function startAfterPowerCut(t: Test, ...flags: string[]): Promise<void> {
  const disk = join(temporaryDirectory(t), 'd')
  const disks = await Disks.make([disk])
  t.teardown(() => killAll(disk).then(() => disks.close()))
  const directory = join(disk, 'c')
  const cluster = (...args: string[]) =>
    promisify(execFile)(join(ROOT, 'scripts/cluster'), [...args, '--data', directory])
  const basePort = await freeBasePort(DEFAULT_SHAPE)
  const options = ['--nodes', '1', '--base-port', `${basePort}`, ...flags]
  await cluster('up', ...options)
  await cluster('add-edge', 'node1')
  const place = savedPlace(directory)
  const site = ['old.example', '--tls', 'off', '--redirect', 'https://new.example', '--wait', '60']
  await succeed(place.nodes, 'site', 'set', ...site)
  await succeed(place.nodes, 'kv', 'set', 'colour', 'blue')

  await disks.cut([disk])
  await killAll(disk)
  await disks.restore(disk)
  await cluster('up')
  t.strictSame(savedPlace(directory), place, 'the options are the same')
  for (const node of hostsOf(place)) {
    const read = async () => (await fetch(`${gatewayUrl(node)}/v1/kv/colour?raw`)).text()
    await t.resolves(
      until(`${node.id} has the key`, async () => (await read()) === 'blue', WAIT_MS),
    )
    t.equal(await new Served(node).status('http://old.example/'), 301, `${node.id} has the site`)
  }

  await cluster('down')
  writeFileSync(shapeFile(directory), '')
  await t.rejects(cluster('up'), { stderr: /cluster\.json is damaged: delete it/ })
  rmSync(shapeFile(directory))
  await cluster('up', ...options)
  t.match(await succeed(place.nodes, 'kv', 'get', 'colour'), /^blue$/m, 'the advice keeps the data')
}

t.test('a cluster with certificates starts again', { skip }, t => startAfterPowerCut(t, '--tls'))
longTest('a cluster without certificates starts again', t => startAfterPowerCut(t), { skip })
