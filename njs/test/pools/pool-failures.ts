/** Pools while servers, nginx and agents fail. */
import type { Test } from 'tap'
import { signalGroup } from '../../../scripts/lib/processes.ts'
import { until } from '../../../scripts/lib/until.ts'
import type { AgentNode } from '../gateway/agent-cluster.ts'
import { freePort, Nginx } from '../gateway/mock-cluster.ts'
import { Backend, type PoolFleet } from './pool-fleet.ts'

export async function refusingServer(t: Test, fleet: PoolFleet): Promise<void> {
  const { a, run, visit } = fleet
  const first = `127.0.0.1:${await freePort()}`
  const second = `127.0.0.1:${await freePort()}`
  await run(`pool set next ${first} ${second} --force`)
  t.match(await visit(0, '/named?pool=next'), { status: 502, body: 'sorry' })
  // From now on each request fails twice before it reaches a.
  await run(`pool set shop ${a.address}`)
  await run('canary set shop --to next --percent 100')
  for (const at of [0, 2]) {
    const post = (path: string, body: string) =>
      fetch(`http://127.0.0.1:${fleet.ports[at]}${path}`, { method: 'POST', body })
    for (const path of ['/a%2Fb//%C3%A4%3F?q=%20&r', '/%FF', '/files/x', '/guarded']) {
      t.match(await visit(at, path), { status: 200, body: /^a$/ })
      t.equal(a.seen.at(-1), `GET other.example ${path}`)
    }
    await visit(at, '/api/api/x?y', { host: 'api.example' })
    t.equal(a.seen.at(-1), 'GET shop.internal /api/x?y', 'rewritten once, with its own headers')
    for (const body of ['small €', 'large'.repeat(150_000)]) {
      t.equal(await (await post('/', body)).text(), 'a')
      t.ok(
        a.seen.at(-1) === `POST 127.0.0.1:${fleet.ports[at]} / ${body}`,
        'the body arrives whole',
      )
    }
    const limited = await visit(at, '/', { host: 'limited.example', method: 'POST' })
    t.equal(limited.body, 'a', 'with limit_except')
    const body = 'x'.repeat(30_000)
    const { status } = await post('/streamed', body)
    t.ok(
      status === 502 || a.seen.at(-1)?.endsWith(body),
      'an unbuffered body is never sent in part',
    )
  }
  await run('canary end shop')
  await run(`pool add shop ${first}*5`)
  for (const at of [0, 1, 2]) t.equal(await fleet.answers(at, 6), 'aaaaaa')
}

export async function droppingServer(t: Test, fleet: PoolFleet): Promise<void> {
  const { b } = fleet
  const dropping = (names: string, method = 'GET') => ({
    host: 'other.example',
    method,
    headers: { 'X-Drop': names },
  })
  for (const method of ['GET', 'POST', 'PUT', 'DELETE']) {
    // A new one, because gateways remember the failures of a server.
    const d = await Backend.start(fleet.scope, 'd')
    await fleet.run(`pool set shop ${d.address} ${b.address}`)
    for (const at of [0, 1, 2]) {
      const before = d.seen.length
      const answers = await fleet.answers(at, 2, '/', dropping('d', method))
      t.equal(answers, method === 'GET' ? 'bb' : 'bsorry', `${method} is repeated only if safe`)
      t.equal(await fleet.answers(at, 4), 'bbbb', 'the server is avoided')
      t.equal(d.seen.length, before + 1)
    }
  }
  for (const at of [0, 1, 2]) {
    t.equal(await fleet.answers(at, 2, '/', dropping('bd')), 'sorrysorry')
    const answers = await fleet.answers(at, 2, '/', { method: 'POST' })
    t.match(answers, /^[bd]{2}$/, 'after all have failed')
  }
  fleet.b = await Backend.start(fleet.scope, 'b')
  await fleet.run(`pool set shop ${fleet.a.address} ${fleet.b.address}`)
}

export async function restarts(t: Test, fleet: PoolFleet): Promise<void> {
  const { nginx, agent, prefix, port } = fleet.nodes[1] as AgentNode
  await nginx.reload()
  t.equal(await fleet.answers(1, 4), 'aabb', 'after a reload')
  if (fleet.isCompiled) signalGroup(agent.pid, 'SIGSTOP')
  t.teardown(() => signalGroup(agent.pid, 'SIGCONT'))
  await nginx.stop()
  const restarted = await Nginx.start(prefix, port)
  fleet.scope.teardown(() => restarted.stop())
  if (!fleet.isCompiled) await fleet.untilAll('/', {}, page => page.status === 200)
  t.equal(await fleet.answers(1, 4), 'aabb', 'after a restart')
}

export async function healthChecks(t: Test, fleet: PoolFleet): Promise<void> {
  const { a, b, nodes } = fleet
  const untilServed = async (gateways: readonly number[], expected: string): Promise<void> => {
    for (const at of gateways) {
      await until(`${at} gives ${expected}`, async () => (await fleet.answers(at, 4)) === expected)
    }
  }
  a.isHealthy = false
  await fleet.run('pool set shop --check /health --check-interval 100ms --check-timeout 30s')
  await untilServed([0, 1, 2], 'bbbb')
  await fleet.compile()
  await untilServed([0, 1, 2], 'bbbb')
  const { stdout } = await fleet.cli('pool', 'list', 'shop')
  t.match(stdout, new RegExp(`${a.address} .* unhealthy since .*: status 500`))
  const checker = Number(/checked by node(\d)/.exec(stdout)?.[1])
  const { agent, httpPort } = nodes[checker] as AgentNode
  await until('a session names the checker', async () => {
    const sessions = await fetch(`http://127.0.0.1:${httpPort}/v1/session/list`)
    return (await sessions.text()).includes('"raft-nginx health-checks","Node":"node')
  })
  await agent.end()
  const [second = 0, third = 0] = [0, 1, 2].filter(at => at !== checker)
  a.isHealthy = true
  b.isHealthy = false
  await untilServed([second, third], 'aaaa')
  t.equal(await fleet.answers(checker, 4), 'bbbb', 'a gateway without its agent keeps its verdicts')
  await (nodes[second] as AgentNode).agent.end()
  b.isHealthy = true
  await until('the last agent has no leader', async () => {
    return !(await fetch(`http://127.0.0.1:${nodes[third]?.httpPort}/readyz`)).ok
  })
  t.equal(await fleet.answers(third, 4), 'aaaa', 'and so does one that is cut off')
}
