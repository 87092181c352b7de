// tier: long

/** Memory reads show a gateway's own writes also while its agent notes them in place of nginx's script. */

import { readFileSync, renameSync, writeFileSync } from 'node:fs'
import t from 'tap'
import { kill, start } from '../../../../scripts/lib/operations.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { notedFilePath } from '../../../src/lib/os/sockets.ts'
import { NOTICE_MS } from '../../../src/platform/acknowledged-writes.ts'
import { withoutMemory } from '../../nginx-program.ts'
import type { Client } from '../../whole-cluster/client.ts'
import { CALM, startCluster } from '../../whole-cluster/harness.ts'

function notedIn(file: string): number {
  try {
    return Number.parseInt(readFileSync(file, 'utf8'), 10)
  } catch {
    return 0
  }
}

/** Writes until 20 writes that the file covers were read back. @returns what was wrong */
async function flood(gateway: Client, file: string): Promise<string[]> {
  const wrong: string[] = []
  const deadline = Date.now() + 90_000
  let checked = 0
  const write = async (writer: number, turn: number) => {
    const pair = { [`k${writer}`]: `${turn}` }
    const { status, headers } = await gateway.write(pair)
    if ('x-raft-noted' in headers || 'expires' in headers) wrong.push(JSON.stringify(headers))
    if (writer >= 4 || status !== 200) return
    if (notedIn(file) >= Number(headers['x-raft-index'])) checked++
    const { body } = await gateway.get(`/key/k${writer}?stale`)
    if (body !== JSON.stringify(pair)) wrong.push(`${body} after ${turn}`)
  }
  const writers = Array.from({ length: 64 }, async (_, writer) => {
    for (let turn = 0; checked < 20 && Date.now() < deadline; turn++) await write(writer, turn)
  })
  await Promise.all(writers)
  return checked < 20 ? [...wrong, 'the agent has noted too few writes'] : wrong
}

t.setTimeout(300_000)

t.test('own writes in a flood', { skip: withoutMemory(), timeout: 300_000 }, async t => {
  const cluster = await startCluster(t, { peers: 'tls' }, CALM)
  const leader = await cluster.leader()
  for (const node of [leader, ...cluster.others(leader).slice(1)]) {
    const gateway = cluster.gateway(node)
    const file = notedFilePath(node.socket)
    t.strictSame(await flood(gateway, file), [], node === leader ? 'leader' : 'follower')
    await until('nginx answers again', async () => {
      const { headers } = await gateway.get('/key/k0?stale')
      return headers['x-raft-served-by'] === 'nginx'
    })
    if (node === leader) continue
    const noted = notedIn(file)
    await kill(node)
    await start(cluster.place, node)
    t.equal(notedIn(file), noted, 'the next agent keeps the index')
  }
})

t.test('an nginx that gets no batches reads the file', { skip: withoutMemory() }, async t => {
  const cluster = await startCluster(t, { nodes: 1 }, CALM)
  const node = await cluster.leader()
  const gateway = cluster.gateway(node)
  const read = () => gateway.get('/key/k?max_stale=999s')
  await gateway.write({ k: 'old' })
  await until('nginx answers', async () => (await read()).headers['x-raft-served-by'] === 'nginx')
  await kill(node)
  renameSync(node.edgeSocket, `${node.edgeSocket}.away`)
  await start(cluster.place, node)
  const index = (await cluster.agent(node).write({ k: 'new' })).headers['x-raft-index']
  await until('the copy is old, and the agent answers nginx', async () => {
    const ageMs = Number((await read()).headers['x-raft-staleness-ms'])
    return ageMs > NOTICE_MS && (await gateway.get('/key/k')).status === 200
  })
  t.equal((await read()).body, '{"k":"old"}')
  writeFileSync(notedFilePath(node.socket), `${index} ${index}\n`)
  t.equal((await read()).body, '{"k":"new"}')
})
