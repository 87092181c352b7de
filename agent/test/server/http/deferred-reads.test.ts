/** Pipelined reads whose replies were dropped and are produced again, in orders that `unread-answers.test.ts` cannot force. */

import { Socket } from 'node:net'
import { setImmediate as turn } from 'node:timers/promises'
import t from 'tap'
import { BufferedRequest } from '../../../src/platform/http/body.ts'
import { refuse } from '../../../src/platform/http/reply.ts'
import { asLogIndex } from '../../../src/raft/types.ts'
import type { FastRequest } from '../../../src/server/http/fast/fast-request.ts'
import { RequestQueue } from '../../../src/server/http/fast/request-queue.ts'
import type { ReadOutcome } from '../../../src/store/api/node-api.ts'
import { type Harness, serve } from './harness.ts'
import { accepted, Client, CONSISTENT, post, someTicks } from './pipelining-client.ts'

/** Lets the test confirm linearizable reads one by one, in the order of the requests. */
function confirmations({ node }: Harness) {
  const waiting: ((outcome: ReadOutcome) => void)[] = []
  let asked = 0
  node.readBarrier = () => {
    asked++
    return new Promise(resolve => waiting.push(resolve))
  }
  return {
    next: () => waiting.shift()?.({ kind: 'ready', index: asLogIndex(node.applied) }),
    asked: async (count: number) => {
      while (asked < count) await turn()
    },
  }
}

t.test('a repeated read does not overtake later reads that are still running', async t => {
  const harness = await serve(t)
  const write = async (request: string): Promise<void> => {
    const client = new Client(harness, request)
    await client.answers(1)
    client.socket.destroy()
  }
  await write(post('v'.repeat(300_000), 'large'))
  await write(post('1'))
  const confirm = confirmations(harness)
  const others = accepted.length
  const client = new Client(harness, CONSISTENT.replace('/a', '/large') + CONSISTENT.repeat(2))
  await confirm.asked(3)
  const other = accepted[others]
  // The server's socket sends nothing, as if the client did not read.
  other?.cork()
  confirm.next()
  while (other?.writableLength === 0) await turn()
  confirm.next()
  await someTicks()
  other?.uncork()
  await client.answers(1)
  await someTicks()
  // The last of the three reads is next, and sees the latest write.
  confirm.next()
  await someTicks()
  await write(post('2'))
  while (client.statuses.length < 3) {
    confirm.next()
    await turn()
  }
  const bodies = (await client.answers(3)).match(/{"a":"\d"}/g) ?? []
  t.strictSame(bodies, ['{"a":"2"}', '{"a":"2"}'])
  client.socket.destroy()
})

t.test('the reply to HEAD is kept without its body', t => {
  const line = new RequestQueue({ count: 0 })
  const request = new BufferedRequest(
    new Socket(),
    { method: 'HEAD', target: '/key/a', hasHop: false },
    Buffer.alloc(0),
  )
  const served: FastRequest = {
    request,
    route: 'key',
    startedAt: 0,
    pipelining: 'read',
    bytes: 40,
    code: 0,
    exchange: refuse(400, 'X', ''),
    isHead: true,
    cors: null,
    entrance: { host: 'a', gateway: '', hasHop: false },
    reply: null,
    isDeferred: false,
  }
  line.add(served)
  line.setReply(served, { status: 200, headers: { 'Content-Length': '3' }, body: 'abc' })
  t.strictSame(line.takeReplies(0), [served])
  const [left] = line.takeSent()
  t.strictSame(left?.reply, { status: 200, headers: { 'Content-Length': '3' }, body: '' })
  t.end()
})
