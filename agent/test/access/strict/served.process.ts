/** A rule that looks like a mistake on a real gateway: served with a warning, and refused in strict mode. */

import t from 'tap'
import { agentUrl } from '../../../../scripts/lib/layout.ts'
import { run } from '../../cli/harness.ts'
import { Served, startServers } from '../../sites/site/served.ts'

t.setTimeout(300_000)

t.test('a rule with a warning is served, also after strict mode is turned on', async t => {
  const [gateway, servers] = await Promise.all([Served.start(t), startServers(t)])
  const cli = (line: string) => run(['-e', agentUrl(gateway.node), ...line.split(' ')])
  t.match(await cli(`site set shop.example --no-tls --to ${servers.app}`), { code: 0 })

  const warned = await cli('redirect set ~^/old(/\\w+/?)+$ /new')
  t.match(warned, { code: 0, stderr: /^warning: /m })
  t.equal(await gateway.status('http://shop.example/old/a/b'), 301)

  t.match(await cli('strict set on'), { code: 0 })
  const second = 'redirect set ~^/other(/\\w+/?)+$ /new'
  t.match(await cli(second), { code: 1 })
  t.equal(await gateway.status('http://shop.example/other/a/b'), 200, 'nothing was stored')
  t.equal(await gateway.status('http://shop.example/old/a/b'), 301, 'the stored rule stays')

  t.match(await cli(`${second} --no-strict`), { code: 0 })
  t.equal(await gateway.status('http://shop.example/other/a/b'), 301)
})
