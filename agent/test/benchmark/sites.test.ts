import { spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { createServer, type RequestListener } from 'node:http'
import type { AddressInfo } from 'node:net'
import t, { type Test } from 'tap'
import { familyUs, ownUs } from '../../../scripts/benchmark/host.ts'
import { rowsReport } from '../../../scripts/benchmark/sites/report.ts'
import type { Visitor } from '../../../scripts/benchmark/sites/turns.ts'
import { PAGE, pageVisitor } from '../../../scripts/benchmark/sites/visitors.ts'

async function visitorOf(t: Test, answer: RequestListener): Promise<Visitor> {
  const server = createServer(answer).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const visitor = pageVisitor((server.address() as AddressInfo).port, { expected: 'DENY' })
  t.teardown(() => {
    visitor.close()
    server.close().closeAllConnections()
  })
  return visitor
}

t.test('only the page with status 200 and its header counts as a request', async t => {
  let answered = 0
  const right = await visitorOf(t, (_, response) => {
    answered++
    response.setHeader('X-Frame-Options', 'DENY').end(PAGE)
  })
  t.equal(await right.step(), answered)
  const bare = await visitorOf(t, (_, response) => response.end(PAGE))
  await t.rejects(bare.step(), /expected the page with DENY/)
  const refused = await visitorOf(t, (_, response) => {
    response.statusCode = 503
    response.setHeader('X-Frame-Options', 'DENY').end(PAGE)
  })
  await t.rejects(refused.step(), /HTTP\/1.1 503/)
  const closed = await visitorOf(t, ({ socket }) => socket.destroy())
  await t.rejects(closed.step(), /closed without a whole response/)
})

t.test('the CPU time of a child counts after its exit', async t => {
  const ofChildren = (): number => familyUs(process.pid) - ownUs(process.pid)
  const beforeUs = ofChildren()
  spawnSync(process.execPath, ['-e', 'while (process.cpuUsage().user < 100_000);'])
  t.ok(ofChildren() - beforeUs > 50_000)
})

t.test('a report holds if each row is within its bound', async t => {
  const row = { label: 'files', plainUs: 20, workersUs: 24, othersUs: {}, busy: 1 }
  const holds = (ratio: number, bound: { must?: number }): boolean =>
    rowsReport([{ title: 'HTTP/1.1', rows: [{ ...row, ...bound, ratio }] }]).holds
  t.same(
    [holds(1.25, { must: 1.25 }), holds(1.26, { must: 1.25 }), holds(9, {})],
    [true, false, true],
  )
})
