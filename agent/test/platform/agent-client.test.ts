import { createServer } from 'node:http'
import { type AddressInfo, connect } from 'node:net'
import t, { type Test } from 'tap'
import { type PeerDialler, sendToPeerPort } from '../../src/platform/agent-client.ts'
import { PLAIN_TCP } from '../../src/store/peers/connector.ts'

/** An HTTP server that gives every request the same response, and records the request lines. */
async function serve(t: Test, status: number, body: string) {
  const requests: string[] = []
  const server = createServer((request, response) => {
    requests.push(`${request.method} ${request.url}`)
    response.writeHead(status).end(body)
  })
  await new Promise<void>(resolve => server.listen(0, '127.0.0.1', resolve))
  t.teardown(() => server.close())
  return { requests, address: `127.0.0.1:${(server.address() as AddressInfo).port}` }
}

/** Connects without authentication, and records the addresses. */
function recordingConnect() {
  const connected: string[] = []
  const dial = dialler((options, onOpen) => {
    connected.push(`${options.to.host}:${options.to.port}`)
    return PLAIN_TCP.dial(options, onOpen)
  })
  return { connected, dial }
}

function dialler(dial: PeerDialler['dial']): PeerDialler {
  return { dial, isCurrent: () => true }
}

const join = () => ({ method: 'POST', path: '/join', signal: AbortSignal.timeout(10_000) })

t.test('an agent with a known Raft port gets requests there', async t => {
  const agent = await serve(t, 200, 'welcome')
  const { connected, dial } = recordingConnect()
  const send = sendToPeerPort(dial, [{ address: '10.0.0.1:8485', raftBind: agent.address }])
  const known = await send({ address: '10.0.0.1:8485' }, join(), '{}')
  const told = await send({ address: '10.0.0.2:8485', raftBind: agent.address }, join(), '{}')
  t.strictSame([known.body, told.body], ['welcome', 'welcome'])
  t.strictSame(connected, [agent.address])
  t.strictSame(agent.requests, ['POST /join', 'POST /join'])
})

t.test(
  'with only an operators’ port known, that agent is asked for the leader, which gets the request',
  async t => {
    const leader = await serve(t, 200, 'welcome')
    const operators = await serve(t, 200, JSON.stringify(leader.address))
    const { connected, dial } = recordingConnect()
    const answer = await sendToPeerPort(dial, [])(
      { address: operators.address },
      join(),
      '{"id":"n"}',
    )
    t.equal(answer.body, 'welcome')
    t.strictSame(
      operators.requests,
      ['GET /v1/status/leader'],
      'the request itself does not go there',
    )
    t.strictSame([connected, leader.requests], [[leader.address], ['POST /join']])
  },
)

t.test('an unusable answer from the operators’ port is an error', async t => {
  const rows: readonly [number, string, RegExp][] = [
    [200, '""', /knows no leader \(status 200\)/],
    [503, '"127.0.0.1:1"', /knows no leader \(status 503\)/],
    [200, '{"leader":"127.0.0.1:1"}', /knows no leader/],
    [200, '"nowhere"', /returned "nowhere" as the leader's address/],
    [200, '<html>', /JSON/],
  ]
  for (const [status, body, error] of rows) {
    const operators = await serve(t, status, body)
    const { connected, dial } = recordingConnect()
    await t.rejects(
      sendToPeerPort(dial, [])({ address: operators.address }, join(), ''),
      error,
      body,
    )
    t.strictSame(connected, [], 'no connection is opened')
  }
})

t.test('a host that does not authenticate gets no request', async t => {
  const impostor = await serve(t, 200, 'welcome')
  const operators = await serve(t, 200, JSON.stringify(impostor.address))
  const dial = dialler(({ to: { host, port } }) => {
    const socket = connect(port, host, () => socket.destroy(new Error('not a raft-nginx agent')))
    return socket
  })
  const response = sendToPeerPort(dial, [])({ address: operators.address }, join(), '{"secret":1}')
  await t.rejects(response, /not a raft-nginx agent/)
  t.strictSame(impostor.requests, [])
})

t.test('a request times out while the other agent does not authenticate', async t => {
  const { address } = await serve(t, 200, '')
  const send = sendToPeerPort(
    dialler(({ to }) => connect(to)),
    [],
  )
  const request = { ...join(), signal: AbortSignal.timeout(20) }
  await t.rejects(send({ address, raftBind: address }, request, ''), /no response in time/)
})
