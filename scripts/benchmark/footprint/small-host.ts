/** What a small host needs: memory, and CPU time without visitors. */

import { once } from 'node:events'
import { connect } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { thousands } from '../figures.ts'
import { totalPssOf } from '../host.ts'
import { workersOf } from '../servers/workers.ts'
import type { Session } from '../session.ts'
import { gatewayOf, helperPids } from '../sites/fleet.ts'
import { http2Visitor } from '../sites/http2-visitor.ts'
import { saturate, type Visitor } from '../sites/turns.ts'
import { Hosts, siteName, sumOf } from './hosts.ts'
import { MemoryLimit } from './memory-limit.ts'

export interface Figure {
  readonly label: string
  readonly value: number
  /** the highest value that is allowed */
  readonly must?: number
}

export interface Durations {
  /** of a load, and of an idle time */
  readonly seconds: number
}

const FEW_SITES = 5
const LIMITED = { sites: 100, megabytes: 512 }
const ONE_HOST = { nodes: 1, workers: 2 }
/** Until the processes have digested a change. */
export const SETTLE_MS = 3_000
const SAMPLE_MS = 250
const CHANGE_GAP_MS = 3_000

function visitorOf({ node }: Hosts, sites: number): Visitor {
  const requests = Array.from({ length: sites }, (_, at) => ({ host: siteName(at) }))
  return http2Visitor(gatewayOf(node).ports.http2, ...requests)
}

/** After some visitors, so that the workers have done their work once. */
export async function measureMemory(session: Session): Promise<Figure[]> {
  const hosts = await Hosts.start(session, ONE_HOST)
  await hosts.apply(FEW_SITES)
  const visitor = visitorOf(hosts, FEW_SITES)
  await visitor.step().finally(() => visitor.close())
  await sleep(SETTLE_MS)
  const { nginx = 0, ...ours } = hosts.memory()
  return [
    {
      label: `memory of nginx with two workers and ${FEW_SITES} sites, MiB`,
      value: nginx,
      must: 35,
    },
    { label: 'of each old worker, MiB', value: await oldWorkerMemory(hosts), must: 10 },
    { label: 'of agent, relay and compiler, MiB', value: sumOf(ours) },
  ]
}

/** A request whose body does not arrive keeps its worker through a reload. */
async function oldWorkerMemory(hosts: Hosts): Promise<number> {
  const before = workersOf(hosts.node)
  const client = connect(gatewayOf(hosts.node).ports.http1, '127.0.0.1').resume()
  client.on('error', () => undefined)
  await once(client, 'connect')
  client.write(`POST / HTTP/1.1\r\nHost: ${siteName(2)}\r\nContent-Length: 1000\r\n\r\n`)
  const trickle = setInterval(() => client.write('x'), SAMPLE_MS)
  try {
    await hosts.addSite()
    await sleep(SETTLE_MS)
    const old = workersOf(hosts.node).filter(pid => before.includes(pid))
    if (old.length === 0) throw new Error('no old worker has stayed')
    return totalPssOf(old) / old.length
  } finally {
    clearInterval(trickle)
    client.destroy()
  }
}

export async function measureIdle(session: Session, { seconds }: Durations): Promise<Figure[]> {
  const hosts = await Hosts.start(session, { workers: 2 })
  await hosts.apply(FEW_SITES)
  await sleep(SETTLE_MS)
  const value = sumOf(await hosts.idleCpu(seconds))
  return [{ label: 'CPU time of an idle follower, % of a core', value, must: 2 }]
}

/** Full load on all sites, while new ones are added. A wrong response, or a process that is gone, fails it. */
export async function measureLimited(session: Session, { seconds }: Durations): Promise<Figure[]> {
  const bytes = LIMITED.megabytes * 1e6
  const limit = new MemoryLimit(bytes)
  session.teardown(async () => limit.remove())
  const hosts = await Hosts.start(session, ONE_HOST, start => limit.around(start))
  const pids = [gatewayOf(hosts.node).pid, ...Object.values(helperPids(hosts.node))]
  await hosts.apply(LIMITED.sites)
  const visitor = visitorOf(hosts, LIMITED.sites)
  let mostMiB = 0
  let isDone = false
  const sample = async (): Promise<void> => {
    for (; !isDone; await sleep(SAMPLE_MS)) mostMiB = Math.max(mostMiB, sumOf(hosts.memory()))
  }
  const change = async (): Promise<void> => {
    for (; !isDone; await sleep(CHANGE_GAP_MS)) await hosts.addSite()
  }
  const beside = [sample(), change()]
  const load = saturate(visitor, seconds).finally(() => {
    isDone = true
    visitor.close()
  })
  await Promise.allSettled([load, ...beside])
  if (limit.kills > 0) throw new Error(`${limit.kills} processes were killed for lack of memory`)
  const [requests] = await Promise.all([load, ...beside])
  if (!pids.every(pid => limit.has(pid))) throw new Error('a process is not under the limit')
  const rate = thousands(requests / seconds)
  return [
    {
      label: `${LIMITED.sites} sites in ${LIMITED.megabytes} MB, with reloads and ${rate} requests/s: most memory, MiB`,
      value: mostMiB,
      must: Math.floor(bytes / 2 ** 20),
    },
  ]
}
