/**
 * Failures of nginx's cache and of the agent that fills it. No answer may be wrong, and the cache must recover by
 * itself.
 */

import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Test } from 'tap'
import { type Batch, CACHE_FORMAT } from '../../../agent/src/keys/memory-reads/batch.ts'
import { until } from '../../../scripts/lib/until.ts'
import { answerAsAgent } from './edge-reads.ts'
import { EPOCH, type MockEdgeCluster, servedBy, startMockEdgeCluster } from './mock-edge-cluster.ts'

export function edgeFailures(t: Test): void {
  batches(t)
  nginxFailures(t)
  agentFailures(t)
  sizes(t)
}

type PartialBatch = Partial<Batch> & Pick<Batch, 'kind' | 'from' | 'to'>

/** Sends a batch to nginx in place of the filler. Returns the status of the answer. */
async function sendBatch(cluster: MockEdgeCluster, given: PartialBatch): Promise<number> {
  const sender = { epoch: EPOCH, node: 'node0', only: [] }
  const defaults = { copy: 'c', part: 0, more: false, knownAt: Date.now(), open: null, ops: [] }
  const batch: Batch = { format: CACHE_FORMAT, ...sender, ...defaults, ...given }
  const answer = await cluster.client().post(JSON.stringify(batch))
  if (answer.kind !== 'answer') throw new Error(`nginx did not answer: ${answer.kind}`)
  return answer.status
}

async function edgeOnly(t: Test): Promise<MockEdgeCluster> {
  const cluster = await startMockEdgeCluster(t)
  cluster.localAgent.behaviour = answerAsAgent
  await cluster.filler().stop()
  return cluster
}

function batches(t: Test): void {
  t.test('nothing is served until a full copy is complete', async t => {
    const cluster = await edgeOnly(t)
    const reader = async () => servedBy(await cluster.read('a'))
    t.equal(await reader(), 'nginx')
    t.equal(await sendBatch(cluster, { kind: 'reset', from: 7, to: 7 }), 200)
    t.equal(await reader(), 'agent')
    const ops = [['a', 'u\none']] as const
    t.equal(await sendBatch(cluster, { kind: 'fill', from: 7, to: 7, part: 1, ops }), 200)
    t.equal(await reader(), 'agent')
    t.equal(
      await sendBatch(cluster, { kind: 'fill', from: 7, to: 7, part: 3, ops }),
      409,
      'a batch is missing',
    )
    t.equal(
      await sendBatch(cluster, { kind: 'fill', from: 7, to: 7, part: 2, copy: 'd' }),
      409,
      'a batch of another copy',
    )
    t.equal(
      await sendBatch(cluster, { kind: 'delta', from: 7, to: 8 }),
      409,
      'a delta on an incomplete copy',
    )
    t.equal(
      await sendBatch(cluster, { kind: 'fill', from: 7, to: 7, part: 1, ops }),
      200,
      'a repeated batch is accepted',
    )
    t.equal(await reader(), 'agent')
    t.equal(await sendBatch(cluster, { kind: 'last', from: 7, to: 9, part: 2 }), 200)
    const answer = await cluster.read('a')
    t.equal(answer.body, '{"a":"one"}')
    t.equal(answer.headers.get('x-raft-index'), '9')
  })

  t.test('a full copy leaves no row of the previous one', async t => {
    const cluster = await edgeOnly(t)
    const keys = Array.from({ length: 2_500 }, (_, at) => `old${at}`)
    const ops = keys.map(key => [key, 'u\nold'] as const)
    t.equal(await sendBatch(cluster, { kind: 'reset', from: 7, to: 7 }), 200)
    t.equal(await sendBatch(cluster, { kind: 'last', from: 7, to: 7, part: 1, ops }), 200)
    t.equal((await cluster.read('old0')).body, '{"old0":"old"}')
    t.equal(await sendBatch(cluster, { kind: 'reset', from: 9, to: 9 }), 200)
    t.equal(await sendBatch(cluster, { kind: 'last', from: 9, to: 9, part: 1 }), 200)
    for (const key of keys.filter((_, at) => at % 250 === 0)) {
      t.equal((await cluster.read(key)).body, `{"${key}":""}`)
    }
  })

  t.test('nginx accepts only batches that continue its cache', async t => {
    const cluster = await edgeOnly(t)
    t.equal(await sendBatch(cluster, { kind: 'reset', from: 7, to: 7 }), 200)
    t.equal(await sendBatch(cluster, { kind: 'last', from: 7, to: 7, part: 1 }), 200)
    const ops = [['a', 'u\nnew']] as const
    t.equal(await sendBatch(cluster, { kind: 'delta', from: 8, to: 9, ops }), 409, 'a gap')
    t.equal(await sendBatch(cluster, { kind: 'delta', from: 6, to: 9, ops }), 409, 'an overlap')
    t.equal(
      await sendBatch(cluster, { kind: 'delta', from: 7, to: 9, epoch: 'x', ops }),
      409,
      'another history',
    )
    t.equal(await sendBatch(cluster, { kind: 'delta', from: 7, to: 9, format: 2 as 4, ops }), 409)
    t.equal((await cluster.read('a')).body, '{"a":""}', 'no refused batch has changed the cache')
    t.equal(await sendBatch(cluster, { kind: 'delta', from: 7, to: 9, ops, more: true }), 200)
    t.equal(servedBy(await cluster.read('a')), 'agent', 'the changes of an entry are incomplete')
    t.equal(
      await sendBatch(cluster, { kind: 'delta', from: 7, to: 8, ops }),
      409,
      'a batch that ends before the one that was begun',
    )
    t.equal(await sendBatch(cluster, { kind: 'delta', from: 7, to: 9, ops: [['b', 'u\nx']] }), 200)
    t.equal((await cluster.read('a')).body, '{"a":"new"}')
    const junk = await cluster.client().post('{"kind":')
    t.match(junk, { kind: 'answer', status: 400 })
    t.equal((await cluster.read('a')).body, '{"a":"new"}')
  })

  t.test('clients cannot send batches', async t => {
    const cluster = await startMockEdgeCluster(t)
    const before = cluster.requestCount()
    for (const target of ['/apply', '/raft_edge', '/@raft_edge', '/_raft/apply']) {
      const answer = await fetch(`http://127.0.0.1:${cluster.port}${target}`, {
        method: 'POST',
        body: '{}',
      })
      t.equal(answer.status, 404, target)
    }
    t.equal(cluster.requestCount(), before)
    const bytes = readFileSync('/proc/net/tcp', 'utf8')
    t.notMatch(bytes, cluster.socket, 'a unix socket only')
  })
}

function nginxFailures(t: Test): void {
  t.test('after a restart of nginx its empty cache is filled again', async t => {
    const cluster = await startMockEdgeCluster(t)
    cluster.localAgent.behaviour = answerAsAgent
    fill(cluster, 700)
    await cluster.untilCached()
    for (const signal of ['SIGTERM', 'SIGKILL'] as const) {
      const { copies } = cluster.filler().status()
      await cluster.restartNginx(signal)
      await until('a full copy was sent', () => cluster.filler().status().copies > copies)
      await cluster.untilCached()
      await check(t, cluster, signal)
    }
  })

  t.test('a reload of nginx and killed workers do not lose the cache', async t => {
    const cluster = await startMockEdgeCluster(t)
    fill(cluster, 700)
    await cluster.untilCached()
    const { copies } = cluster.filler().status()
    await cluster.nginx.reload()
    await check(t, cluster, 'reload')
    const before = await cluster.nginx.untilWorkers(2)
    for (const worker of before) process.kill(worker, 'SIGKILL')
    await cluster.nginx.untilWorkers(2, before)
    cluster.store.write(['more', 'after'])
    await cluster.untilCached()
    await check(t, cluster, 'killed workers')
    t.equal(cluster.filler().status().copies, copies, 'no full copy was needed')
  })

  t.test('after its size was changed the cache is filled again', async t => {
    const cluster = await startMockEdgeCluster(t)
    cluster.localAgent.behaviour = answerAsAgent
    fill(cluster, 700)
    await cluster.untilCached()
    const { copies } = cluster.filler().status()
    t.equal(await cluster.render('--edge-reads', '5m'), 0)
    await cluster.nginx.reload()
    await until('a full copy was sent', () => cluster.filler().status().copies > copies)
    await cluster.untilCached()
    await check(t, cluster, 'resized')
  })

  t.test(
    'suspended workers are reported as stuck, and the cache recovers when they resume',
    async t => {
      const cluster = await startMockEdgeCluster(t)
      fill(cluster, 20)
      await cluster.untilCached()
      const held = await cluster.nginx.untilWorkers(2)
      for (const worker of held) process.kill(worker, 'SIGSTOP')
      for (let at = 0; at < 5; at++) cluster.store.write([`late${at}`, 'x'])
      await until('nginx is reported as stuck', () => cluster.filler().status().state === 'stuck')
      await resume(cluster, held)
      await check(t, cluster, 'resumed')
    },
  )

  t.test('a worker that resumes after another has continued writes no old values', async t => {
    const cluster = await startMockEdgeCluster(t)
    fill(cluster, 20)
    await cluster.untilCached()
    for (let round = 0; round < 3; round++) {
      for (const worker of await cluster.nginx.untilWorkers(2)) {
        process.kill(worker, 'SIGSTOP')
        for (let at = 0; at < 50; at++) {
          cluster.store.write(['same', `${round} ${worker} ${at}`])
          await sleep(25)
        }
        await resume(cluster, [worker])
        await check(t, cluster, `worker ${worker}`)
      }
    }
  })
}

/**
 * A worker that was stopped within a batch ends it first, and may then invalidate the cache. The filler learns of that only by
 * its next batch, so a further key is written once the workers sleep again.
 */
async function resume(cluster: MockEdgeCluster, workers: readonly number[]): Promise<void> {
  const sleeps = (pid: number) => /^State:\s+S/m.test(readFileSync(`/proc/${pid}/status`, 'utf8'))
  for (const worker of workers) process.kill(worker, 'SIGCONT')
  await until('the workers have nothing left to do', () => workers.every(sleeps))
  cluster.store.write(['resumed', 'x'])
  await cluster.untilCached()
}

function agentFailures(t: Test): void {
  t.test('after a restart the agent continues the existing cache', async t => {
    const cluster = await startMockEdgeCluster(t)
    fill(cluster, 50)
    await cluster.untilCached()
    cluster.store.discardChanges()
    await cluster.restartAgent()
    await cluster.untilCached()
    t.equal(cluster.filler().status().copies, 0, 'nothing has changed meanwhile')
    cluster.store.write(['more', 'x'])
    await cluster.restartAgent()
    await cluster.untilCached()
    t.equal(cluster.filler().status().copies, 0, 'all changes are still available')
    await check(t, cluster, 'continued')
  })

  t.test('after a restart without the recent changes the agent sends a full copy', async t => {
    const cluster = await startMockEdgeCluster(t)
    fill(cluster, 50)
    await cluster.untilCached()
    await cluster.filler().stop()
    cluster.store.write(['key1', null], ['more', 'x'])
    cluster.store.discardChanges()
    await cluster.restartAgent()
    await cluster.untilCached()
    t.equal(cluster.filler().status().copies, 1)
    await check(t, cluster, 'copied')
  })

  t.test(
    'an agent with another epoch sends a full copy, even if the index is the same',
    async t => {
      const cluster = await startMockEdgeCluster(t)
      fill(cluster, 50)
      await cluster.untilCached()
      await cluster.filler().stop()
      cluster.store.rows.delete('key1')
      await cluster.restartAgent('1 another-history')
      await cluster.untilCached()
      t.equal(cluster.filler().status().copies, 1)
      await check(t, cluster, 'of the other')
    },
  )

  t.test(
    'if changes were discarded before they were sent, the agent sends a full copy',
    async t => {
      const cluster = await startMockEdgeCluster(t)
      fill(cluster, 50)
      await cluster.untilCached()
      cluster.store.write(['lost', 'x'])
      cluster.store.discardChanges()
      await cluster.untilCached()
      t.equal((await cluster.read('lost')).body, '{"lost":"x"}')
      await check(t, cluster, 'copied')
    },
  )

  t.test('a full copy is consistent although all keys change meanwhile', async t => {
    const cluster = await startMockEdgeCluster(t)
    fill(cluster, 1_500)
    const { store } = cluster
    let stop = false
    const writer = (async () => {
      for (let at = 0; !stop; at++) {
        const key = `key${(at * 37) % 1_500}`
        store.write([key, at % 5 === 0 ? null : `changed ${at}`], [`new${at % 1_500}`, 'x'])
        if (at % 20 === 0) await sleep(1)
      }
    })()
    await cluster.restartAgent('1 yet-another-history')
    await until('a full copy was sent', () => cluster.filler().status().state === 'following')
    stop = true
    await writer
    await cluster.untilCached()
    await check(t, cluster, 'changed under the copy')
  })
}

function sizes(t: Test): void {
  t.test('a log entry with 3,500 keys becomes visible at once', async t => {
    const cluster = await startMockEdgeCluster(t)
    const keys = Array.from({ length: 3_500 }, (_, at) => `many${at}`)
    cluster.store.write(...keys.map(key => [key, 'x'.repeat(20)] as const))
    cluster.store.write(...keys.map(key => [key, 'y'.repeat(20)] as const))
    await cluster.untilCached()
    await check(t, cluster, 'many')
  })

  t.test('a value of the maximum size is read from the cache', async t => {
    const cluster = await startMockEdgeCluster(t)
    const value = `\u0001€${'x'.repeat(524_280)}`
    cluster.store.write(['long', value], ['control', '\u0001'.repeat(100_000)])
    await cluster.untilCached()
    const answer = await cluster.read('long')
    t.equal(servedBy(answer), 'nginx')
    t.ok(
      Buffer.from(answer.body, 'latin1').toString('utf8') === `{"long":${JSON.stringify(value)}}`,
    )
    t.equal((await cluster.read('control')).body.length, 100_000 * 6 + 14)
  })

  t.test('a full cache serves only keys that were read, until the data fits again', async t => {
    const cluster = await startMockEdgeCluster(t, '--edge-reads', '1m')
    cluster.localAgent.behaviour = answerAsAgent
    fill(cluster, 20)
    await cluster.untilCached()
    t.equal(servedBy(await cluster.read('key1')), 'nginx')
    const large = Array.from({ length: 10 }, (_, at) => `large${at}`)
    cluster.store.write(...large.map(key => [key, 'x'.repeat(200_000)] as const))
    await until('the cache is reported as full', () => cluster.filler().status().state === 'full')
    t.equal(servedBy(await cluster.read('key1')), 'agent')
    const row = await cluster.store.row(Buffer.from('key1'))
    const serves = async (value: string) => {
      const answer = await cluster.read('key1')
      return servedBy(answer) === 'nginx' && answer.body.includes(value)
    }
    await until('nginx has the key', () => {
      if (row !== null) cluster.filler().onStaleRead(row)
      return serves('value 1')
    })
    cluster.store.write(['key1', 'changed'])
    await until('and its change', () => serves('changed'))
    for (const key of ['key2', 'nothing']) t.equal(servedBy(await cluster.read(key)), 'agent', key)
    cluster.store.write(...large.map(key => [key, null] as const))
    await until('the data fits again', () => cluster.filler().status().state === 'following')
    await cluster.untilCached()
    await check(t, cluster, 'fits again')
  })
}

function fill(cluster: MockEdgeCluster, count: number): void {
  const pairs = Array.from({ length: count }, (_, at) => [`key${at}`, `value ${at}`] as const)
  cluster.store.write(...pairs)
}

/** Reads about 100 existing keys and a missing one, and compares them with the store. */
async function check(t: Test, cluster: MockEdgeCluster, what: string): Promise<void> {
  const keys = [...cluster.store.rows.keys()]
  const step = Math.max(1, Math.floor(keys.length / 100))
  const wrong: string[] = []
  const names = ['key0', 'key1', 'nothing', ...keys.filter((_, at) => at % step === 0)]
  for (const name of names) {
    const value = Buffer.from(cluster.store.rows.get(name)?.value ?? '').toString('utf8')
    const answer = await cluster.read(name)
    const right = answer.body === JSON.stringify({ [name]: value })
    if (!right || servedBy(answer) !== 'nginx') wrong.push(`${name}: ${answer.text}`)
  }
  t.strictSame(wrong, [], `${what}: ${names.length} keys have the right value`)
}
