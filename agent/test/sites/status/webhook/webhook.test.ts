// tier: rest

/** The commands and the leader's job, with one agent in this process. webhook.process.ts has a cluster. */
import t from 'tap'
import { until } from '../../../../../scripts/lib/until.ts'
import { NETWORK_VARIABLES } from '../../../../src/lib/os/network-variables.ts'
import { run, speaker } from '../../../cli/harness.ts'
import { realAgent } from '../../../server/http/real-agent.ts'
import { SECRET, startReceiver } from './fixtures.ts'

t.setTimeout(300_000)

for (const name of NETWORK_VARIABLES) process.env[name] = ''

t.test('a pool that fails and recovers is posted twice, and the URL is never shown', async t => {
  const { base } = await realAgent(t)
  const receiver = await startReceiver(t)
  let backendStatus = 500
  const backend = await speaker(t, (_, answer) => answer(backendStatus))
  let output = ''
  const cli = async (line: string, stdin = '') => {
    const ran = await run(['-e', base, ...line.split(' ')], { stdin })
    output += ran.stdout + ran.stderr
    return ran
  }
  t.match(await cli('webhook test'), { code: 1, stderr: 'there is no webhook' })
  t.match(await cli(`webhook set ftp://${SECRET}`), { code: 2, stderr: 'must begin with' })
  t.match(await cli('webhook set - --delay 1s', `${receiver.url}\n`), { code: 0, stderr: /^$/ })
  t.match(await cli(`webhook set ${receiver.url}`), { code: 0, stdout: /^unchanged/ })

  receiver.status = 404
  t.match(await cli('webhook test'), { code: 1, stderr: /node0 cannot post.*status 404/ })
  t.match((await cli('status')).stdout, /^problem: node0 cannot post to the webhook: .*404/m)
  receiver.status = 200
  t.match(await cli('webhook test'), { code: 0, stdout: 'has accepted a test message from node0' })
  t.notMatch((await cli('status')).stdout, 'webhook')

  const told = () =>
    receiver.posts.flatMap(({ json }) =>
      (['begun', 'ended'] as const).filter(part =>
        json[part].some(({ id }) => id === 'RaftNginxPoolDown/shop'),
      ),
    )
  await cli(`pool set shop ${backend.name} --check /health`)
  await until('its beginning is posted', () => told().length > 0, 90_000)
  backendStatus = 200
  await until('its end is posted', () => told().length > 1, 90_000)
  t.strictSame(told(), ['begun', 'ended'])

  t.match((await cli('webhook show')).stdout, 'a webhook is set, with a delay of 1s')
  t.match(await cli('webhook remove'), { code: 0, stdout: 'removed the webhook' })
  t.match((await cli('log')).stdout, /removed the webhook.*set the webhook/s)
  t.match((await cli('diff 1')).stdout, '(secret ')
  t.notMatch(output, SECRET)
  t.notMatch(output, receiver.origin)
})
