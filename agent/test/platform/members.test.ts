import { once } from 'node:events'
import t from 'tap'
import { z } from 'zod'
import type { SendToAgent } from '../../src/platform/agent-client.ts'
import { askAll } from '../../src/platform/gather/members.ts'
import { asNodeId } from '../../src/raft/types.ts'
import { SimulatedNode } from '../http/simulated-node.ts'

/** The address of a member says how it behaves. */
const send: SendToAgent = async ({ address }, { headers, signal }) => {
  const reply = (status: number, json: unknown) => ({
    status,
    headers: {},
    body: JSON.stringify(json),
  })
  if (address === 'good') return reply(200, `got ${headers?.['X-Consul-Token']}`)
  if (address === 'old') return reply(404, { detail: 'no such route' })
  if (address === 'foreign') return reply(200, 7)
  if (address === 'silent') await once(signal, 'abort')
  throw Object.assign(new Error('failed'), { code: 'ECONNREFUSED' })
}

t.test('every member has a result, whatever its agent does', async t => {
  const node = new SimulatedNode()
  // The time limit of a request does not keep the process alive.
  const alive = setInterval(() => {}, 1_000)
  t.teardown(() => clearInterval(alive))
  node.members = ['own', 'good', 'old', 'foreign', 'silent', 'down', ''].map((address, at) => ({
    id: asNodeId(`node${at}`),
    address,
    raftBind: '',
    gateway: null,
    role: 'voter',
    identified: true,
  }))
  const results = await askAll(
    { node, send },
    {
      path: '/x',
      token: 'secret',
      timeoutMs: 50,
      parse: z.string().parse,
      own: () => 'own',
      failed: ({ status, message }) => `${status}: ${message}`,
    },
  )
  t.same(
    results.map(({ member, value }) => `${member.id} ${value}`),
    [
      'node0 own',
      'node1 got secret',
      'node2 404: no such route',
      'node3 null: the response at its address is not that of an agent',
      'node4 null: no response in 0.05 s',
      'node5 null: connection refused',
      'node6 null: it has not connected to the cluster yet',
    ],
  )
})
