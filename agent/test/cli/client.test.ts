// tier: rest

import t from 'tap'
import { run, type Speech, speaker, writeSpeaker } from './harness.ts'

/** An address at which nothing listens: only root could use port 1. */
const UNREACHABLE = '127.0.0.1:1'
const ROW = '[{"Key":"a","Value":"Yg==","Flags":0,"CreateIndex":3,"ModifyIndex":4}]'
const problem = (code: string, detail: string) => JSON.stringify({ code, detail })

t.test('endpoints from the option or the environment are tried one after the other', async t => {
  const { name, seen } = await speaker(t, (_seen, answer) => answer(200, ROW))
  const got = await run(['-e', UNREACHABLE, '-e', name, 'kv', 'get', 'a'])
  t.strictSame(got, { code: 0, stdout: 'b', stderr: '' })
  const env = { RAFT_NGINX_ENDPOINT: `${UNREACHABLE},http://${name}` }
  t.equal((await run(['kv', 'get', 'a'], { env })).stdout, 'b')
  const option = await run(['-e', UNREACHABLE, 'kv', 'get', 'a'], { env })
  t.equal(option.code, 3, 'the option replaces the environment')
  t.strictSame(
    seen.map(({ line }) => line),
    ['GET /v1/kv/a', 'GET /v1/kv/a'],
  )
})

t.test('if no endpoint is reachable, the command fails at once with exit status 3', async t => {
  const began = performance.now()
  const got = await run(['-e', `${UNREACHABLE},unix:/nowhere/agent.sock`, 'kv', 'put', 'a', 'b'])
  t.ok(performance.now() - began < 5_000)
  t.equal(got.code, 3)
  t.match(got.stderr, /127\.0\.0\.1:1: connection refused/)
  t.match(got.stderr, 'unix:/nowhere/agent.sock: there is no such socket')
  t.notMatch(got.stderr, /unknown whether/, 'the request was never sent')
})

t.test('if a follower refuses a write, it is sent to the leader', async t => {
  const leader = await writeSpeaker(t, (_seen, answer) =>
    answer(200, 'true', { 'X-Raft-Index': '9' }),
  )
  const follower = await writeSpeaker(t, ({ line }, answer) => {
    if (line !== 'GET /status?brief=1') answer(421, problem('NOT_LEADER', 'another node leads'))
    else answer(200, JSON.stringify({ leader: { id: 'n2', http: leader.name } }))
  })
  const got = await run(['-e', follower.name, '--json', 'kv', 'put', 'a', 'b'])
  const said = { index: 9, summary: ['set key "a": 1 byte'], preview: false }
  t.strictSame(got, { code: 0, stdout: `${JSON.stringify(said)}\n`, stderr: '' })
  t.hasStrict(leader.seen, [{ line: 'PUT /v1/kv/a', body: 'b' }])
  const key = leader.seen[0]?.headers['idempotency-key']
  t.ok(
    key && key === follower.seen[0]?.headers['idempotency-key'],
    'both requests have the same Idempotency-Key',
  )
})

t.test('the parts of an import share one connection to the leader', async t => {
  const leader = await speaker(t, ({ body }, answer) => {
    if (JSON.parse(body).isLast) answer(409, problem('NO_ROOM', 'no room for these rules'))
    else answer(200, '{"state":"receiving"}')
  })
  const follower = await speaker(t, ({ line }, answer) => {
    if (line.startsWith('POST')) answer(421, problem('NOT_LEADER', 'another node leads'))
    else answer(200, JSON.stringify({ rules: [], leader: { id: 'n2', http: leader.name } }))
  })
  const stdin = Array.from({ length: 3500 }, (_, at) => `11.0.${at >> 8}.${at & 255}\n`).join('')
  const got = await run(['-e', follower.name, 'deny', 'import', '-', '--allow-internal'], { stdin })
  t.match(got, { code: 1, stderr: 'no room for these rules' })
  t.strictSame([leader.seen.length, leader.connections()], [4, 1])
})

t.test('the redirect of a gateway is followed', async t => {
  const leader = await writeSpeaker(t, (_seen, answer) => answer(200, 'true'))
  const gateway = await writeSpeaker(t, ({ line }, answer) => {
    answer(307, '', { Location: `http://${leader.name}${line.split(' ')[1]}` })
  })
  t.equal((await run(['-e', gateway.name, 'kv', 'delete', 'a/b', '--cas', '7'])).code, 0)
  t.match(leader.seen, [{ line: 'DELETE /v1/kv/a%2Fb?cas=7' }])
})

t.test('two nodes that name each other as leader do not cause an endless loop', async t => {
  const names: string[] = []
  const speech =
    (at: number): Speech =>
    ({ line }, answer) => {
      if (line.startsWith('PUT')) answer(421, problem('NOT_LEADER', 'another node leads'))
      else answer(200, JSON.stringify({ leader: { id: 'x', http: names[1 - at] } }))
    }
  for (const at of [0, 1]) names.push((await speaker(t, speech(at))).name)
  const got = await run(['-e', names[0] ?? '', '--timeout', '2', 'kv', 'put', 'a', 'b'])
  t.equal(got.code, 3)
  t.match(got.stderr, /the leader's address could not be found/)
})

t.test('without a leader a request is repeated until --timeout is over', async t => {
  let refusals = 2
  const { name, seen } = await writeSpeaker(t, (_seen, answer) => {
    if (refusals-- > 0) answer(503, problem('NO_LEADER', 'an election is under way'))
    else answer(200, 'true')
  })
  t.equal((await run(['-e', name, 'kv', 'put', 'a', 'b'])).code, 0)
  t.equal(seen.length, 3)
  refusals = Number.POSITIVE_INFINITY
  const got = await run(['-e', name, '--timeout', '1', 'kv', 'put', 'a', 'b'])
  t.equal(got.code, 3)
  t.match(got.stderr, 'an election is under way')
  t.notMatch(got.stderr, /unknown whether/)
})

t.test('an attempt that the time limit cuts short does not hide the refusal before it', async t => {
  let attempts = 0
  const { name } = await writeSpeaker(t, (_seen, answer) => {
    if (attempts++ === 0) answer(503, 'the cluster has no leader')
  })
  const got = await run(['-e', name, '--timeout', '3', 'kv', 'set', 'a', 'b'])
  t.match(got, { code: 3, stderr: /no response in time; the attempt before: .*has no leader/ })
  t.match(got.stderr, 'It is unknown whether')
})

t.test('a read or a preview without a response does not say that it may take effect', async t => {
  const { name } = await writeSpeaker(t, (_seen, _answer, cut) => cut())
  for (const line of ['deny list', 'deny add 192.0.2.1 --preview']) {
    const got = await run(['-e', name, '--timeout', '0.3', ...line.split(' ')])
    t.equal(got.code, 3, line)
    t.notMatch(got.stderr, /unknown whether/, line)
  }
})

t.test(
  'a write whose answer is lost is repeated; if the outcome stays unknown, the error says so',
  async t => {
    let losses = 1
    const { name, seen } = await writeSpeaker(t, (_seen, answer, cut) => {
      if (losses-- > 0) cut()
      else answer(200, 'true')
    })
    t.equal((await run(['-e', name, 'kv', 'put', 'a', 'b'])).code, 0)
    const keys = new Set(seen.map(({ headers }) => headers['idempotency-key']))
    t.strictSame([seen.length, keys.size], [2, 1])
    losses = Number.POSITIVE_INFINITY
    const got = await run(['-e', name, '--timeout', '1', 'kv', 'put', 'a', 'b'])
    t.equal(got.code, 3)
    t.match(got.stderr, 'It is unknown whether the request has taken effect')
    const json = await run(['-e', name, '--timeout', '1', '--json', 'kv', 'put', 'a', 'b'])
    t.match(JSON.parse(json.stderr), { settled: false })
  },
)

t.test(
  'a transfer without a target is not repeated: it would move the leadership twice',
  async t => {
    const { name, seen } = await writeSpeaker(t, (_seen, answer) => {
      answer(504, problem('COMMIT_UNKNOWN', 'no answer from the leader'))
    })
    t.equal((await run(['-e', `${name},${name}`, 'transfer'])).code, 3)
    t.equal(seen.length, 1)
  },
)

t.test('--timeout ends a request without an answer; a refusal is printed as it came', async t => {
  const silent = await speaker(t, () => {})
  const began = performance.now()
  t.equal((await run(['-e', silent.name, '--timeout', '0.3', 'kv', 'get', 'a'])).code, 3)
  t.ok(performance.now() - began < 5_000)
  const refusing = await speaker(t, (_seen, answer) => {
    answer(409, problem('BAD_CHANGE', 'there is no member node9'))
  })
  const got = await run(['-e', refusing.name, '--json', 'remove', 'node9'])
  t.equal(got.code, 1)
  const said = { error: 'there is no member node9', code: 'BAD_CHANGE', status: 409, settled: true }
  t.strictSame(JSON.parse(got.stderr), said)
})

t.test("at a gateway's port, a command says which port it needs", async t => {
  const gateway = await speaker(t, ({ line }, answer) => {
    answer(line.includes('/v1/cluster') ? 403 : 400, problem('REFUSED', 'refused by the gateway'))
  })
  for (const command of ['machine show', 'machine remove seats --yes', 'site list']) {
    const got = await run(['-e', gateway.name, ...command.split(' ')])
    t.match(got, { code: 1, stderr: /own port, such as 8185/ }, command)
  }
})
