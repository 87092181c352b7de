import t from 'tap'
import { run, speaker } from './harness.ts'

t.test('an empty argument of a rule command is an error, and no agent is asked', async t => {
  const agent = await speaker(t, (_seen, answer) => answer(500))
  for (const [line, what] of [
    ['deny remove @', '<address>'],
    ['deny remove 192.0.2.1 @', '<address>'],
    ['deny remove 192.0.2.1 --source @', '--source'],
    ['allow import - --source=', '--source'],
    ['deny list @', '<text>'],
    ['deny show @', '<id>'],
    ['rules check @', '<file>'],
    ['rules off deny @', '<id>'],
    ['purge @', '<pattern>'],
    ['purge remove @', '<id>'],
    ['maintenance on @', '<host>'],
    ['redirect set /a @', '<target>'],
    ['limit set login --rate 1/s --match @', '--match'],
    ['pool remove api @', '<'],
  ] as const) {
    for (const empty of ['', ' ']) {
      const words = line.split(' ').map(word => (word === '@' ? empty : word))
      const { code, stderr } = await run(['-e', agent.name, ...words])
      t.ok(code === 2 && stderr.includes(what) && stderr.includes('is empty'), line, { stderr })
    }
  }
  const env = { RAFT_NGINX_ENDPOINT: agent.name }
  t.match(await run(['-e', '', '--strict', 'kv', 'remove', 'a'], { env }), {
    code: 1,
    stderr: '--endpoint is empty',
  })
  t.strictSame(agent.seen, [])
  await run(['-e', agent.name, 'deny', 'add', '192.0.2.1', '--reason', ''])
  t.not(agent.seen.length, 0, 'a note may be empty')
})
