/** The built command with a real gateway: when it returns, visitors meet the file. */
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import { agentUrl, ROOT } from '../../../../scripts/lib/layout.ts'
import { Served, startServers } from '../site/served.ts'

t.setTimeout(300_000)

const [gateway, servers] = await Promise.all([Served.start(t), startServers(t)])

function cli(...args: string[]): Promise<{ stdout: string; stderr: string; code?: number }> {
  const line = [join(ROOT, 'agent/dist/cli/raft-nginx.js'), ...args, '-e', agentUrl(gateway.node)]
  return promisify(execFile)(process.execPath, line).catch(error => error)
}

const apply = (text: string) => cli('apply', gateway.save('sites.yaml', text))
const statusOf = async (url: string) => (await gateway.visit(url)).status

t.test('sites come and go with their file', async t => {
  const shop = `sites:\n  shop.example: ${servers.app}\nrules:\n  redirect: {/sale: /offers}\n`
  const added = await apply(`${shop}sites:\n  blog.example: {to: ${servers.app}, tls: off}\n`)
  t.equal(added.code, undefined, added.stderr)
  t.match(
    added.stdout,
    /shop\.example\n {2}backends +1 of 1 healthy.*\n {2}certificate .*\n {2}gateways +1 of 1/,
  )
  t.equal(await statusOf('https://shop.example/'), 200)
  t.equal(await statusOf('http://blog.example/sale'), 301)

  t.match(
    await cli(
      'apply',
      gateway.save('sites.yaml', shop.replace(servers.app, '127.0.0.1:1')),
      '--wait',
      '0.1',
    ),
    { code: 1, stderr: 'do not answer' },
  )
  const removed = await apply(shop)
  t.equal(removed.code, undefined, removed.stderr)
  t.not(await statusOf('http://blog.example/').catch(() => 0), 200)
  t.match(
    (await apply((await cli('export')).stdout)).stdout,
    /^unchanged: 1 site, 0 pools, 1 rule\n$/,
  )
})
