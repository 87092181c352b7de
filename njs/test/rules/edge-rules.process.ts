import { withEdgeNginx } from '../gateway/edge-nginx.ts'

await withEdgeNginx('rules', async t => {
  const { startFleet } = await import('./fleet.ts')
  t.test('a rule reaches every gateway', async t => {
    const site = (port: number) =>
      `server { listen 127.0.0.1:${port}; include snippets/raft-nginx/rules.conf; return 200; }`
    const fleet = await startFleet(t, { site })
    await fleet.change({ kind: 'deny', id: '127.0.8.0/23', rule: {} })
    await fleet.untilAll('/', { from: '127.0.9.1' }, ({ status }) => status === 403)
    t.equal((await fleet.get(0, '/')).status, 200)
    t.match(await fleet.cli('maintenance', 'on', '*'), { code: 0 })
    await fleet.untilAll('/', {}, ({ status }) => status === 503)
  })
})
