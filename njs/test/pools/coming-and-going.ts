/** Servers that are drained, and servers that register themselves. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { request } from 'node:http'
import type { Duplex } from 'node:stream'
import { fileURLToPath } from 'node:url'
import type { Test } from 'tap'
import type { PoolList } from '../../../agent/src/sites/model/pools/api-types.ts'
import { until } from '../../../scripts/lib/until.ts'
import { App, deadServer, GATEWAYS, type Gateways } from './applications.ts'

const CLI = fileURLToPath(new URL('../../../agent/dist/cli/raft-nginx.js', import.meta.url))

async function webSocket(port: number, pool: string): Promise<Duplex> {
  const headers = { Connection: 'upgrade', Upgrade: 'websocket' }
  const asked = request({ host: '127.0.0.1', port, path: `/?pool=${pool}`, headers }).end()
  return (await once(asked, 'upgrade'))[1]
}

export async function drainAndWait(t: Test, fleet: Gateways): Promise<void> {
  const a = await App.start(t, 'a')
  const b = await App.start(t, 'b')
  await fleet.run(`pool set shop ${a.address}`)
  await fleet.compile()
  const socket = await webSocket(fleet.portOf(1), 'shop')
  await fleet.run(`pool add shop ${b.address}`)
  // From now on an old worker has the WebSocket, and the new ones have idle connections.
  await fleet.compile()
  for (const at of GATEWAYS) await fleet.answers(at, 4, () => ['/?pool=shop'])
  await until('only the WebSocket is left', async () => {
    const { code, stderr } = await fleet.cli(`pool drain shop ${a.address} --wait 1`)
    if (code !== 3) throw new Error(`the status is ${code}: ${stderr}`)
    return stderr.includes(
      `open:\nnode${1 % fleet.nodes.length}: 1 connection to ${a.address}\nThis`,
    )
  })
  const drained = fleet.cli(`pool drain --wait shop ${a.address}`)
  socket.destroy()
  t.match(await drained, { code: 0, stdout: `no gateway has a request at ${a.address}` })
}

/** Answers `/held` when it gets a line, and ends at once on SIGTERM. */
const SERVER = `require('http').createServer((request, response) => {
  if (!request.url.startsWith('/held')) return response.end('w')
  console.log('held')
  process.stdin.once('data', () => response.end('whole'))
}).listen(process.argv[1], '127.0.0.1')`

function register(t: Test, endpoint: string, words: readonly string[]) {
  const child = spawn(process.execPath, [CLI, '-e', endpoint, 'pool', 'register', ...words])
  const ended = once(child, 'exit')
  let output = ''
  for (const stream of [child.stdout, child.stderr]) stream.on('data', text => (output += text))
  t.teardown(async () => {
    while (child.kill()) await Promise.race([ended, new Promise(go => setTimeout(go, 200))])
  })
  const says = (text: string) => until(text, () => output.includes(text))
  return { child, ended, says, output: () => output }
}

export async function registration(t: Test, fleet: Gateways): Promise<void> {
  const [agent = ''] = fleet.agents
  const address = await deadServer()
  const command = ['--', process.execPath, '-e', SERVER, address.split(':')[1] ?? '']
  const wrapper = register(t, agent, ['jobs', address, ...command])
  await wrapper.says(`registered ${address} in pool jobs`)
  await fleet.run('pool set jobs --empty --balance least-conn')
  await fleet.bothWays(async () => void t.equal((await fleet.get(2, '/?pool=jobs')).body, 'w'))
  const held = fleet.get(2, '/held?pool=jobs')
  await wrapper.says('held')
  wrapper.child.kill()
  await wrapper.says('has left pool jobs')
  await until('the pool is empty', async () => (await fleet.get(0, '/?pool=jobs')).status === 503)
  wrapper.child.stdin.write('\n')
  t.equal((await held).body, 'whole', 'the server outlives its request')
  t.same(await wrapper.ended, [0, null])
  t.match((await fleet.cli('pool list jobs')).stdout, /least-conn.*\nno backend/)
}

export async function lossOfTheLeader(t: Test, fleet: Gateways): Promise<void> {
  const a = await App.start(t, 'a')
  const b = await App.start(t, 'b')
  const brief = await fetch(`${fleet.agents[0]}/status?brief=1`)
  const { leader } = (await brief.json()) as { leader: { id: string } }
  const at = Number(leader.id.slice(-1))
  // They know only the agent that dies.
  const [living] = await Promise.all(
    [a, b].map(async ({ address }) => {
      const sidecar = register(t, fleet.agents[at] ?? '', ['lasting', address, '--ttl', '5s'])
      await sidecar.says('registered')
      return sidecar
    }),
  )
  await fleet.run(`pool drain lasting ${a.address}`)
  await fleet.nodes[at]?.agent.end()
  b.stop()
  const servers = await until('the dead server is gone', async () => {
    const response = await fetch(`${fleet.agents[(at + 1) % 3]}/v1/pools?pool=lasting`)
    const found = ((await response.json()) as PoolList).pools[0]?.servers ?? []
    return !found.some(({ address }) => address === b.address) && found
  })
  t.match(servers, [{ address: a.address, state: 'drain' }], living?.output() ?? '')
}
