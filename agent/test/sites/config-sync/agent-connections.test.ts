// tier: rest

import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import t, { type Test } from 'tap'
import { fetchAnswer, parseEndpoint } from '../../../src/cli/endpoint.ts'
import type { Owner } from '../../../src/lib/os/tcp-owner.ts'
import { createTrustedConnections } from '../../../src/sites/config-sync/companion/agent-connections.ts'

const AGENT = 70_001

/** @param owners what the look-ups of the listener's owner return; default: the truth */
async function companionOf(t: Test, agentUid: number | null, owners?: Owner[]) {
  const seen = { requests: 0, connections: 0 }
  const server = createServer((_, outgoing) => outgoing.end(`${++seen.requests}`))
  server.on('connection', () => seen.connections++).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const told = owners && { ofOtherEnd: async () => owners.shift() ?? null }
  const connections = createTrustedConnections(() => agentUid, told)
  t.teardown(() => {
    connections.destroy()
    server.close()
  })
  const { port } = server.address() as AddressInfo
  const endpoint = { ...parseEndpoint(`127.0.0.1:${port}`), connections }
  return { seen, ask: () => fetchAnswer(endpoint, { method: 'GET', path: '/' }, 20_000) }
}

t.test('another user who listens on the port of the agent is sent nothing', async t => {
  const { seen, ask } = await companionOf(t, AGENT, [70_002])
  await t.rejects(ask(), /agent's port is not trusted: it belongs to the user with the id 70002,/)
  t.equal(seen.requests, 0)
})

t.test('the agent is checked once for many requests', async t => {
  const cases = [[AGENT, [null, AGENT]], [AGENT, ['untold']], [null, [70_002]], [AGENT]] as const
  for (const [agentUid, owners] of cases) {
    const { seen, ask } = await companionOf(t, agentUid, owners && [...owners])
    await ask()
    await ask()
    t.strictSame(seen, { requests: 2, connections: 1 }, `${owners}`)
  }
})
