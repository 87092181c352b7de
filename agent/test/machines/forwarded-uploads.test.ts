/** The order in which a gateway sends uploads to the leader. */
import { setImmediate as nextTurn } from 'node:timers/promises'
import t from 'tap'
import { LeaderBatches } from '../../src/machines/agent/leader/batches.ts'
import type { Forwarded } from '../../src/machines/agent/leader/to-leader.ts'
import type { AgentRequest } from '../../src/platform/agent-client.ts'
import type { Api } from '../../src/platform/http/exchange.ts'

const UPLOAD = {
  name: 'photos',
  token: null,
  request: { headers: [], body: 'a photo' },
  client: {
    isUpload: true,
    holder: { machine: 'photos', caller: 'ann' },
    waitLimit: { connection: { destroyed: false } },
  },
} as unknown as Forwarded

t.test('an upload leaves when the one before it is sent, or has failed', async t => {
  const status = { leader: 'node0' }
  const posts: { request: AgentRequest; fail(error: Error): void }[] = []
  const send = (_: unknown, request: AgentRequest) =>
    new Promise((_, fail) => posts.push({ request, fail }))
  const api = { node: { status: () => status }, peers: { send } } as unknown as Api
  const batches = new LeaderBatches()
  const answers = Array.from({ length: 4 }, () =>
    batches.send(api, { id: 'node0', address: '' }, UPLOAD),
  )
  await nextTurn()
  t.equal(posts.length, 1)
  posts[0]?.request.onSent?.()
  await nextTurn()
  t.equal(posts.length, 2)
  posts[1]?.fail(new Error('lost'))
  await nextTurn()
  t.equal(posts.length, 3)

  status.leader = 'node1'
  for (const { fail } of posts) fail(new Error('lost'))
  const statuses = (await Promise.all(answers)).map(({ status }) => status)
  t.strictSame(statuses, [504, 504, 504, 421], 'the last one can go to the next leader')
})
