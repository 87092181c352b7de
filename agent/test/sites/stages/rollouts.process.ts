/** Stages on real gateways under load. `npm run rollouts` is the long form. */
import t from 'tap'
import { agentUrl } from '../../../../scripts/lib/layout.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { Scene, SITE } from '../../../../scripts/rollouts/scene.ts'
import { longSubtest, sized } from '../../tier.ts'

const TIMEOUT_MS = 400_000
const GATEWAYS = sized(3, 5)

t.setTimeout(TIMEOUT_MS)

t.test('changes go out in stages', { timeout: TIMEOUT_MS }, async t => {
  const second = Array(GATEWAYS).fill(Array(15).fill({ status: 200, ms: 0 }))
  const scene = await Scene.start(t, { gateways: GATEWAYS, visits: () => second })
  const get = async (path: string) =>
    (await fetch(agentUrl(await scene.cluster.leader()) + path)).text()
  // Traffic decides which gateway is first. While the first requests are counted, the leader may be the only one that has any.
  for (const node of scene.cluster.nodes) {
    await until(`${node.id} has counted its visitors`, async () => {
      const metrics = await (await fetch(`${agentUrl(node)}/metrics`)).text()
      return /^raft_nginx_site_requests_total\{.*\} \d{3,}$/m.test(metrics)
    })
  }

  await t.test('a wrong port harms one gateway, and is withdrawn by the next leader', async t => {
    const line = (await scene.mistakes(0))['a wrong port']
    const { ran, harmed, isGone } = await scene.attempt(`${line} --staged`, true)
    const verdict =
      /rollout 1 is withdrawn from node\d: site shop.example: [\d.]+ % of \d+ requests in \d+ s failed, and 0 % at unchanged gateways \(status 502\)/
    t.match(ran, { code: 1, stderr: verdict })
    t.strictSame({ gateways: harmed.length, isGone }, { gateways: 1, isGone: true })
    t.match((await scene.cli('log')).stdout, /withdrew rollout 1 \(/)
    t.match((await scene.cli('status')).stdout, 'problem: the leader withdrew rollout 1')
    t.match(await get('/metrics'), /^raft_nginx_rollouts_withdrawn_total 1$/m)
    t.match(await get('/v1/fleet'), 'RaftNginxRolloutWithdrawn')
    t.equal((await scene.cli('rollout status')).code, 1)
  })

  await longSubtest(t, 'by default a change waits in silence, while a ban passes', async t => {
    await scene.cli('rollout default staged --time 1')
    const line = 'redirect set quiet.example/a /b'
    t.match(await scene.cli(line), { code: 3, stderr: /too little traffic.*quiet.example had 0/ })
    t.match(await scene.cli(line), { code: 3, stderr: 'rollout 2 is waiting' }, 'a second run')
    t.match(await scene.cli('deny add 192.0.2.1'), { code: 0, stdout: 'added deny' })
    t.match(await scene.cli('header set /a X:1'), { code: 1, stderr: 'rollout 2' })
    t.match(await scene.cli('header set /a X:1 --no-staged'), { code: 0 })
    t.match(await scene.cli('rollout promote'), { code: 0, stdout: 'stage 2 of 3' })
    t.match(await scene.cli('rollout abort'), { code: 0, stdout: 'aborted by' })
    t.notMatch((await scene.cli('redirect list')).stdout, 'quiet.example')
  })

  await longSubtest(t, 'a gateway that has left the group does not speak for it', async t => {
    await scene.cli('gateway label node1 region=eu')
    await scene.cli('group set eu region=eu')
    t.match(await scene.cli('redirect set quiet.example/a /b --group eu'), { code: 3 })
    await scene.cli('gateway label node1 region=us')
    await until('it is withdrawn', async () => (await scene.newest())?.state === 'withdrawn')
    t.match(await scene.newest(), { reason: 'have left the group' })
  })

  await longSubtest(t, 'a new site goes to all by its probe', async t => {
    const line = `site set new.example --no-tls --to ${scene.server} --stage-probe http://new.example/`
    t.match(await scene.cli(line), {
      code: 0,
      stdout: '5 of 5 serve it',
      stderr: /stage 3 of 3 on .*probes have passed/s,
    })
    await until('the withdrawal is no problem any more', async () =>
      /^raft_nginx_rollout_problem\{name="withdrawn"\} 0$/m.test(await get('/metrics')),
    )
  })

  await longSubtest(
    t,
    'the removal of a site with visitors gets a warning, and is withdrawn',
    async t => {
      const warning = /shop.example, 100 % of the last hour's requests .*would reach no site/
      t.match(await scene.cli(`site remove ${SITE} --strict`), { code: 1, stderr: warning })
      t.match(await scene.cli(`site remove ${SITE} --stage-time 60`), {
        code: 1,
        stderr:
          /withdrawn from node\d: site shop.example: \d+ requests in \d+ s, where \d+ were expected.* add --stage-expect rate/,
      })
    },
  )

  await longSubtest(t, 'a site that the gateway cannot serve is withdrawn', async t => {
    t.match(await scene.cli(`site set ${SITE} --directory /outside --force --stage-time 60`), {
      code: 1,
      stderr: /withdrawn.*sites.roots/,
    })
  })
})
