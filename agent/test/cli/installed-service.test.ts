import { mkdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import t from 'tap'
import { packagedUnits } from '../../src/host/units.ts'
import { installationPaths, UNIT } from '../../src/platform/settings/installation-paths.ts'
import { realAgent } from '../server/http/real-agent.ts'
import { run } from './harness.ts'

t.test('commands use the data directory of the installed service', async t => {
  const root = t.testdir()
  const { config, data } = installationPaths(root)
  const agentUnit = join(root, 'usr/lib/systemd/system', UNIT)
  for (const file of [config, agentUnit]) mkdirSync(dirname(file), { recursive: true })
  const nodes = [{ id: 'node0', address: '127.0.0.1:9185', raft_bind: '127.0.0.1:9186' }]
  for (const name of [config, `${config}.new`]) writeFileSync(name, JSON.stringify({ nodes }))
  const directoryFor = async (file: string, env = {}) =>
    JSON.parse((await run(['--json', 'config', 'check', file], { env })).stdout).raftDir

  const default_ = join(dirname(config), 'raft-data')
  t.equal(await directoryFor(config), default_, 'not installed')
  const unit = packagedUnits({ node: 'node', root: '/opt' }).get(UNIT) ?? ''
  writeFileSync(
    agentUnit,
    unit.replace(/\/(?:etc|var)\//g, folder => root + folder),
  )
  t.equal(await directoryFor(config), data)
  t.equal(await directoryFor(`${config}.new`), default_, 'the service has another file')
  t.equal(await directoryFor(config, { RAFT_NGINX_RAFT_DIR: '/mine' }), '/mine')

  const { base } = await realAgent(t)
  const file = join(dirname(config), 'backup.sqlite')
  await run(['-e', base, 'backup', file])
  const restore = ['restore', '--from', file, '--config', config, '--cluster-name', 'new']
  t.match(await run(restore), { code: 0, stdout: `node0 in ${data} is now` })
})
