/** Who may send the commands of a route, which may be private. Only the kind of the connection decides. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import t, { type Test } from 'tap'
import { LEADER_ROUTE } from '../../src/machines/agent/leader/leader-route.ts'
import { sendToOperatorPort } from '../../src/platform/agent-client.ts'
import { PeerSockets } from '../../src/platform/http/access.ts'
import { sentCommand } from './route-table/sent-command.ts'

/** The node does not lead, so this is its answer to a request that has passed all checks. */
const PASSED = 'NOT_LEADER'

const asEdge = (peers, socket) => peers.markAsEdge(socket, 'shop')
const withSecret = (peers, socket) => peers.authenticate(socket, 'node1')
const withCertificate = role => (peers, socket) =>
  peers.authenticate(socket, 'node1', { trust: { hostOf: () => ({ role }) } })

/** Sends a route's commands, a whole request, and the end of a route. */
async function sendBatch(t: Test, peers: PeerSockets, mark) {
  const ended = []
  const api = { peers, node: { status: () => ({ role: 'follower' }) } }
  const visitors = { forgetRoute: ({ id }) => ended.push(id) }
  const { stream } = LEADER_ROUTE.bind({ service: { visitors }, off: null })
  const caller = { standing: 'client' }
  const server = createServer((incoming, outgoing) => stream(api, { incoming, caller }, outgoing))
  server.on('connection', socket => mark(peers, socket))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => server.close().closeAllConnections())
  const { head, list } = sentCommand()
  const requests = [head, { ...head, route: undefined, bytes: 0 }]
  const body = `${JSON.stringify({ requests, ended: [{ name: head.name, id: 'b' }] })}\n${list}`
  const url = `http://127.0.0.1:${server.address().port}`
  const lines = (await (await fetch(url, { method: 'POST', body })).text()).trim().split('\n')
  const codes = lines.flatMap(line => JSON.parse(line)).map(({ problem }) => problem.code)
  return { codes, ended }
}

t.test("only a voter may send a route's commands, or say that a route has ended", async t => {
  const secured = new PeerSockets(sendToOperatorPort, false)
  const open = new PeerSockets(null, true)
  const admitted = { codes: [PASSED, PASSED], ended: ['b'] }
  const refused = { codes: ['NOT_A_VOTER', PASSED], ended: [] }
  for (const [sender, peers, mark, expected] of [
    ['a voter with a certificate', secured, withCertificate('voter'), admitted],
    ['a member with the shared secret', secured, withSecret, admitted],
    ['an agent without credentials', open, () => {}, admitted],
    ['a replica', secured, withCertificate('replica'), refused],
    ['an edge', secured, asEdge, refused],
    ['an edge of a cluster without credentials', open, asEdge, refused],
  ]) {
    t.strictSame(await sendBatch(t, peers, mark), expected, sender)
  }
})
