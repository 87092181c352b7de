import { execFileSync } from 'node:child_process'
import { chmodSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { agentUidOf, keyFromAgentsFile } from '../../src/platform/agent-user.ts'
import { StoreKey } from '../../src/platform/key-file.ts'

t.test("root reads only a small, plain file of the agent's user", async t => {
  const directory = t.testdir()
  const at = (name: string) => join(directory, name)
  const { uid } = statSync(directory)
  const key = new StoreKey()
  writeFileSync(at('key'), key.line(), { mode: 0o600 })
  writeFileSync(at('large'), key.line().repeat(2_000), { mode: 0o600 })
  symlinkSync(at('key'), at('link'))
  execFileSync('mkfifo', ['-m', '600', at('pipe')])
  const read = (name: string, agentUid: number | null) => () =>
    keyFromAgentsFile(at(name), key.id, agentUid)
  for (const name of ['key', 'link']) {
    t.equal(read(name, uid)().id, key.id)
    t.throws(read(name, uid + 1), /does not belong to the agent's user/)
  }
  for (const name of ['pipe', 'large', '.']) t.throws(read(name, null), /is not a key file/)
  t.throws(read('missing', uid), /copy that file from another member/)
  t.throws(() => keyFromAgentsFile(at('key'), 'other', uid), { message: `is not in ${at('key')}:` })
  chmodSync(directory, 0o700)
  t.equal(agentUidOf(directory), uid)
  chmodSync(directory, 0o770)
  t.strictSame([agentUidOf(directory), agentUidOf(at('missing'))], [null, null])
})
