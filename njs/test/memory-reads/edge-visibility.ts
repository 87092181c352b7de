/** How soon a write is in nginx's cache at each gateway, and what reads show after all agents have been killed. */

import { setTimeout as sleep } from 'node:timers/promises'
import type { Test } from 'tap'
import { until } from '../../../scripts/lib/until.ts'
import { startAgentCluster } from '../gateway/agent-cluster.ts'
import { type HttpAnswer, headerOf, KeepaliveConnection } from '../gateway/keepalive-connection.ts'

/** @param writes number of writes, one after another */
export function edgeVisible(t: Test, writes: number): void {
  t.test(
    'the next read at the same gateway shows a write, and the other gateways follow',
    async t => {
      const { nodes, post } = await startAgentCluster(t)
      const readers = nodes.map(({ port }) => readerOf(t, port))
      const unseen: string[] = []
      const delays: number[] = []
      for (let turn = 0; turn < writes; turn++) {
        const taker = turn % nodes.length
        const expected = `{"seen":"${turn}"}`
        const written = await post({ seen: String(turn) }, taker)
        const answered = performance.now()
        if (written.status !== 200) throw new Error(`a write was refused: ${written.text}`)
        const own = await readers[taker]?.('/key/seen?stale')
        if (own?.body !== expected) unseen.push(`${expected}: ${own?.head}${own?.body}`)
        const others = readers.map(read => timeOfAnswer(read, expected))
        const seen = (await Promise.all(others)).filter((_, at) => at !== taker)
        delays.push(...seen.map(time => time - answered))
      }
      t.strictSame(unseen, [], 'each write is in the next read at its gateway')
      const [half, most] = [0.5, 0.99].map(share => quantile(delays, share).toFixed(1))
      t.comment(
        `${writes} writes: in the cache of other gateways after ${half} ms (median), ${most} ms (p99)`,
      )

      for (const { agent } of nodes) await agent.end()
      const killedAt = Date.now()
      for (const read of readers) await expectStaleAnswer(t, read, killedAt)
      for (const read of readers) await expectRefusal(t, read)
    },
  )
}

function readerOf(t: Test, port: number): Read {
  const connection = new KeepaliveConnection(port)
  t.teardown(() => connection.close())
  return target => connection.get(target)
}

type Read = (target: string) => Promise<HttpAnswer | null>

/** Resolves with the time at which nginx answered this from its cache. */
async function timeOfAnswer(read: Read, expected: string): Promise<number> {
  const deadline = Date.now() + 40_000
  for (;;) {
    const answer = await read('/key/seen?stale')
    if (servedBy(answer) === 'nginx' && answer?.body === expected) return performance.now()
    if (Date.now() > deadline) throw new Error(`not in the cache within 40 s: ${expected}`)
    await sleep(1)
  }
}

function servedBy(answer: HttpAnswer | null): string | undefined {
  return headerOf(answer?.head ?? '', 'X-Raft-Served-By')
}

/** nginx must keep answering after the last agent was killed at `killedAt`, and state the growing age. */
async function expectStaleAnswer(t: Test, read: Read, killedAt: number): Promise<void> {
  const aloneMs = Date.now() - killedAt
  const answer = await read('/key/seen?stale')
  t.equal(servedBy(answer), 'nginx')
  const ageMs = Number(headerOf(answer?.head ?? '', 'X-Raft-Staleness-Ms'))
  t.ok(ageMs >= aloneMs, `stated age ${ageMs} ms, ${aloneMs} ms after the last agent was killed`)
  t.equal((await read('/key/seen?max_stale=900s'))?.body, answer?.body)
}

/** Data older than requested is not shown, so the read fails without an agent. */
async function expectRefusal(t: Test, read: Read): Promise<void> {
  const bounded = () => read('/key/seen?max_stale=300ms')
  await until('the data is older than requested', async () => (await bounded())?.status === 503)
  t.match(JSON.parse((await bounded())?.body ?? ''), { code: 'AGENT_DOWN' })
}

function quantile(values: readonly number[], share: number): number {
  const sorted = [...values].sort((a, b) => a - b)
  return sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * share))] ?? Number.NaN
}
