/** Further ports, and the catch-all site. */
import type { Test } from 'tap'
import { agentUrl } from '../../../../../scripts/lib/layout.ts'
import { until } from '../../../../../scripts/lib/until.ts'
import { type Served, startServers } from '../served.ts'
import { explained, occupyPort, send, statusOf } from './client.ts'

export async function testPorts(t: Test, gateway: Served): Promise<void> {
  const { app } = await startServers(t)
  const free = await occupyPort(gateway)
  const taken = await occupyPort(gateway)
  free.server.close()
  const agentPort = Number(new URL(agentUrl(gateway.node)).port)
  const pool = 'ported'
  await gateway.write({
    [`pool/${pool}`]: { servers: [{ address: app }] },
    'site/chat.example': { pool, ports: [free.port, taken.port, agentPort] },
    'site/usual.example': { pool },
    'site/bare.example': { pool, tls: 'off' },
  })
  const further = `https://chat.example:${free.port}/`
  await until('it has its certificate', async () => (await statusOf(gateway, further)) === 200)
  const seen = JSON.parse((await send(gateway, further)).body)
  t.equal(seen.headers.host, `chat.example:${free.port}`)
  t.equal((await explained(gateway, further)).outcome.kind, 'pool')
  const other = `https://usual.example:${free.port}/`
  t.equal(await statusOf(gateway, other), 0, 'other sites are not on that port')
  t.equal(await statusOf(gateway, other, { serverName: 'chat.example' }), 404)
  t.match((await explained(gateway, other)).outcome.text, 'does not listen on port')
  const problem = await gateway.problemOf('chat.example')
  t.match(problem, `partly: another program listens on port ${taken.port}`)
  t.match(problem, `partly: port ${agentPort} is used by the agent`)
  const blocked = `https://chat.example:${taken.port}/`
  t.match((await explained(gateway, blocked)).outcome.text, 'another program')
  taken.server.close()
  await until('it takes the port', async () => (await statusOf(gateway, blocked)) === 200)
  await t.rejects(
    gateway.write({ 'site/bare.example': { pool, tls: 'off', ports: [free.port] } }),
    /the site chat.example uses port \d+ with TLS/,
  )

  await gateway.write({ 'site/parked.example': { redirect: 'https://a.example', catchAll: true } })
  const unknown = 'https://unknown.example/'
  await until('it has its certificate', async () => (await statusOf(gateway, unknown)) === 301)
  t.equal((await send(gateway, unknown)).certified, 'DNS:parked.example')
  t.equal(await statusOf(gateway, unknown, { serverName: '' }), 301)
  t.equal(await statusOf(gateway, 'http://unknown.example/'), 308)
  t.match(await explained(gateway, 'http://unknown.example/'), {
    site: 'parked.example',
    outcome: { status: 308 },
  })
  t.match((await explained(gateway, unknown)).outcome.text, 'shows its own')
  t.match(await send(gateway, 'https://usual.example/'), {
    status: 200,
    certified: 'DNS:usual.example',
  })
  t.equal(await statusOf(gateway, 'https://bare.example/'), 0, 'a site keeps its name')
  t.equal((await explained(gateway, 'https://bare.example/')).site, null)
  await t.rejects(
    gateway.write({ 'site/usual.example': { pool, catchAll: true } }),
    /the site parked.example is already the catch-all site/,
  )
  await t.rejects(gateway.write({ 'site/192.0.2.1': { pool } }), /certificate of the catch-all/)
  await gateway.write({ 'site/parked.example': null, 'site/chat.example': null })
  await until('it is gone', async () => (await statusOf(gateway, unknown)) === 0)
}
