// tier: rest

import t from 'tap'
import { run, speaker } from '../../cli/harness.ts'

const ROWS = JSON.stringify([{ Key: 'nginx/files/a', Value: 'MQ==', ModifyIndex: 5 }])
const INDEX = { 'X-Consul-Index': '8', 'X-Raft-Index': '8' }
const MEMBERS = [{ id: 'node0', address: '', role: 'voter' }]
const STATUS = { me: { id: 'node0' }, members: MEMBERS, structure: { index: 8, prefix: 'nginx/' } }
const REVISION = { number: 2, index: 9, kind: 'push', time: 0, author: '', message: '' }
const CHANGED = {
  history: null,
  gateways: [],
  canary: null,
  replaced: [],
  revision: { ...REVISION, changes: [], replaced: [], forced: [] },
}

t.test('a push and a rollback say that they are not staged, if stages are the default', async t => {
  let staged: boolean | 'forbidden' = true
  const agent = await speaker(t, ({ line }, answer) => {
    if (line === 'GET /status') answer(200, JSON.stringify(STATUS))
    else if (line.startsWith('GET /v1/kv/')) answer(200, ROWS, INDEX)
    else if (line !== 'GET /v1/rollouts') answer(200, JSON.stringify(CHANGED))
    else if (staged === 'forbidden') answer(403, 'Permission denied')
    else answer(200, JSON.stringify({ default: { staged, seconds: 90 }, rollouts: [] }))
  })
  const root = t.testdir({ changed: { files: { a: '2' } }, same: { files: { a: '1' } } })
  const cases = [
    [true, ['push', `${root}/changed`], true],
    [true, ['push', `${root}/changed`, '--preview'], true],
    [true, ['push', `${root}/changed`, '--no-staged'], false],
    [true, ['push', `${root}/changed`, '--canary', 'node1'], false],
    [true, ['push', `${root}/same`], false],
    [true, ['rollback'], true],
    [false, ['push', `${root}/changed`], false],
    [false, ['rollback'], false],
    ['forbidden', ['push', `${root}/changed`], false],
  ] as const
  for (const [isDefault, words, warns] of cases) {
    staged = isDefault
    const { code, stderr } = await run(['-e', agent.name, 'config-sync', ...words])
    t.strictSame([code, stderr.includes('is not staged')], [0, warns], `${words[0]}: ${stderr}`)
  }
})
