import t from 'tap'
import { replyOf } from '../../src/machines/agent/entries/client-replies.ts'

const API = { node: { status: () => ({ id: 'gw1', term: 1, leader: null, appliedIndex: 1 }) } }

t.test("a route's own status that invites a retry says whether the route has written", async t => {
  for (const [status, verdict, hasWritten, expected] of [
    [429, 'answered', true, 'written'],
    [502, 'answered', false, 'answered'],
    [503, 'answered', true, 'written'],
    [504, 'answered', false, 'answered'],
    [504, 'unfinished', true, undefined],
    [503, 'refused', false, undefined],
    [200, 'answered', true, undefined],
  ]) {
    // The route has fetched this header with the response of another state machine.
    const headers = { 'x-raft-verdict': 'answered' }
    const answer = { status, verdict, hasWritten, headers, body: '', stream: null, index: 1 }
    const reply = replyOf(API, { method: 'GET' }, answer)
    t.equal(reply.headers['x-raft-verdict'], expected, `${status} ${verdict}`)
  }
})
