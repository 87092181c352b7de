import type { Test } from 'tap'
import { startAgent } from '../../../scripts/lib/agent-server.ts'
import { signalGroup } from '../../../scripts/lib/processes.ts'
import { until } from '../../../scripts/lib/until.ts'
import { postKeys } from '../gateway/agent-cluster.ts'
import { Nginx } from '../gateway/mock-cluster.ts'
import { pasted } from './fleet.ts'
import { type Case, IS_LONG, type Sites } from './sites.ts'

export const CASES: readonly Case[] = [
  ['the directives of the site keep working', ownDirectives],
  ['only valid rules of operators are written', refusals],
  ['more rules than fit into the memory of nginx', fullMemory],
  ['a visitor whom the old and the new list deny never gets in', replacements],
  ['long lists, reloads and restarts', restarts],
]

async function ownDirectives(
  t: Test,
  { run, runPasted, visit, nodes, untilAll }: Sites,
): Promise<void> {
  await runPasted('shop')
  await run("redirect set /auth /never\nredirect set /sorry /never\nheader set /* 'X-Rule: 1'")
  const user = { 'X-User': 'ann' }
  t.equal((await visit('own/')).status, 401)
  t.hasStrict(await visit('own/', '192.0.2.1', user), {
    status: 200,
    headers: { 'x-own': 'by', 'x-rule': '1' },
  })
  t.hasStrict(await visit('own/', '203.0.113.1', user), {
    status: 403,
    body: 'sorry',
    headers: { 'x-own': 'by deny' },
  })
  await until(
    'a key is written',
    async () => (await postKeys(nodes[0]?.port ?? 0, { a: 'b' })).status === 200,
  )
  for (const path of ['/key/a?stale', '/v1/kv/a?stale']) {
    await untilAll(
      path,
      { host: 'own.example' },
      page => page.status === 200 && page.headers['x-raft-served-by'] === 'nginx',
    )
  }
  await untilAll('/key/a', { host: 'own.example', method: 'DELETE' }, page => page.status === 200)
  await run('maintenance on own.example')
  t.hasStrict(await visit('own/'), { status: 503, body: 'later' })
}

async function refusals(t: Test, { nodes, run, list, cli }: Sites): Promise<void> {
  const good = { kind: 'deny', id: '192.0.2.1', rule: {} }
  const post = (port: number, ...changes: object[]) =>
    fetch(`http://127.0.0.1:${port}/v1/rules`, {
      method: 'POST',
      body: JSON.stringify({ changes }),
    })
  for (const { port, httpPort } of nodes) {
    t.notOk((await post(port, good)).ok, 'through a gateway')
    const asKey = await postKeys(httpPort, { '\0rules/deny/192.0.2.1': '{}' })
    t.equal(asKey.status, 400, 'as a key')
    await until('a mistyped field is refused', async () => {
      const answer = await post(httpPort, good, { ...good, rule: { dryrun: true } })
      return /BAD_RULE.*did you mean dryRun/.test(await answer.text())
    })
  }
  t.strictSame(await list('deny'), [])
  t.match(await cli('deny', 'remove', '192.0.2.1'), { code: 1, stderr: /no deny rule 192.0.2.1/ })
  await run('rules check -\nrules import -', pasted('rules.md', 'Schema', 'json'))
  t.match(await run('redirect list offers'), /redirect +\/sale +302 to \/offers +on/)
  t.equal(
    await run('rules import -', JSON.stringify(await list('redirect'))),
    'unchanged: redirect /sale\n',
  )
  t.match(await run('rules schema'), '"dropQuery"')
}

function lines(count: number, line: (at: number) => string): string {
  return Array.from({ length: count }, (_, at) => line(at)).join('\n')
}

async function fullMemory(t: Test, { run, pipe, list, visit }: Sites): Promise<void> {
  const file = (count: number) => lines(count, at => `/${at},X-Long,${'x'.repeat(2100)}`)
  const refused = await pipe(file(IS_LONG ? 33_000 : 550), 'header', 'import', '-')
  t.match(refused, { code: 1, stderr: /no room.*70 % of the zone.*--edge-reads/ })
  t.strictSame(await list('header'), [], 'nothing is stored')
  const count = IS_LONG ? 21_000 : 325
  await run('header import - --source long', file(count))
  t.ok((await visit(`shop/${count - 1}`)).headers['x-long'], 'what is accepted is active')
  await run('deny add 192.0.2.1\nrules check')
  t.equal((await visit('shop/', '192.0.2.1')).status, 403, 'a ban still fits')
  await run('header import - --source long --allow-empty')
}

async function replacements(t: Test, { pipe, visit }: Sites): Promise<void> {
  const replace = async (turn: number): Promise<void> => {
    const others = lines(300, at => `${30 + (turn % 2)}.${at >> 8}.${at & 255}.1`)
    const file = `${others}\n${turn % 2 ? '45.3.0.0/16' : '45.3.113.0/24'}`
    const words = ['deny', 'import', '-', '--source', 'feed', '--allow-removal']
    const { code, stderr } = await pipe(file, ...words)
    if (code !== 0) throw new Error(stderr)
    t.equal((await visit('shop/', `${30 + (turn % 2)}.0.0.1`)).status, 403, 'active at its end')
  }
  await replace(0)
  const statuses = new Set<number>()
  let isOver = false
  const visitors = Array.from({ length: 4 }, async () => {
    while (!isOver) statuses.add((await visit('shop/', '45.3.113.9')).status)
  })
  try {
    for (let turn = 1; turn < (IS_LONG ? 20 : 3); turn++) await replace(turn)
  } finally {
    isOver = true
    await Promise.all(visitors)
  }
  t.strictSame([...statuses], [403])
}

async function restarts(t: Test, { nodes: [, node], run, cli, visit }: Sites): Promise<void> {
  if (node === undefined) throw new Error('the fleet has no second node')
  const count = IS_LONG ? 100_000 : 1_500
  const address = (at: number) => `${10 + (at >> 16)}.${(at >> 8) & 255}.${at & 255}.1`
  await run('deny import - --allow-internal', lines(count, address))
  const pattern = (at: number) => [`/old/${at}/x`, `/old/${at}/*`, `~^/old/${at}/(x|y)$`][at % 3]
  await run(
    'redirect import -',
    lines(count, at => `${pattern(at)},/new/${at}`),
  )
  await run('maintenance on closed.example')
  const statuses = async () => {
    const moved = [1, 2, 3].map(back => visit(`shop/old/${count - back}/x`))
    const pages = [visit('shop/'), visit('closed/'), visit('shop/', address(count - 1)), ...moved]
    return (await Promise.all(pages)).map(({ status }) => status).join(' ')
  }
  const inForce = '200 503 403 301 301 301'
  t.equal(await statuses(), inForce)
  await node.nginx.reload()
  t.equal(await statuses(), inForce, 'after a reload')

  const { agent } = node
  let { nginx } = node
  t.teardown(() => nginx.stop())
  // The site manager, a child of the agent, would give nginx the rules again.
  signalGroup(agent.pid, 'SIGSTOP')
  await nginx.stop()
  nginx = await Nginx.start(node.prefix, node.port)
  t.equal(await statuses(), '503 503 503 503 503 503', 'nginx knows nothing')
  t.equal((await visit('open/guarded')).status, 200, 'a site that prefers to stay open')
  t.not((await visit('cache/')).body, (await visit('cache/')).body, 'the cache is not used')
  signalGroup(agent.pid, 'SIGCONT')
  await until('nginx has the rules again', async () => (await statuses()) === inForce)

  await agent.end()
  await until(
    'the site is opened',
    async () => (await cli('maintenance', 'off', 'closed.example')).code !== 3,
  )
  t.equal(await statuses(), inForce, 'without the agent')
  await startAgent(node.place)
  await until('the rule that was removed meanwhile is gone', async () => {
    const now = await statuses()
    if (!/^200 \d+ 403 301 301 301$/.test(now)) throw new Error(`rules were missing: ${now}`)
    return now !== inForce
  })
}
