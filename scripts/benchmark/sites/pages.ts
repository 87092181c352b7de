/** The rows with a proxied page of 1 kB. */

import { setTimeout as sleep } from 'node:timers/promises'
import type { RuleChange } from '../../../agent/src/model/rules/api-types.ts'
import { gatewayServer, startGateway } from '../../lib/gateway-server.ts'
import type { NodePlace } from '../../lib/layout.ts'
import { GRACE_MS } from '../../lib/operations.ts'
import { endServer, killServer } from '../../lib/processes.ts'
import { until } from '../../lib/until.ts'
import { thousands } from '../figures.ts'
import { writeRules } from '../rules/fleet.ts'
import {
  ask,
  checkPool,
  checkRules,
  compile,
  type Fleet,
  helpersOf,
  sideOf,
  siteOf,
  workersOf,
} from './fleet.ts'
import type { Work } from './plain.ts'
import { AMPLE_RATE, bannedAddress, limitOnAll, POOL, poolOf, siteRules } from './rule-sets.ts'
import {
  againstPlain,
  controlOf,
  plainPages,
  type Row,
  rivalsOf,
  type Stage,
  visitorFor,
} from './stage.ts'
import type { Comparison } from './turns.ts'
import { HOST } from './visitors.ts'

/** The visitor gets ahead of this rate, which shows afterwards that its requests were counted. */
const SLOW_RATE = 500
/** Reloads are rare, so this row takes longer. */
const BANS_LONGER = 3
/** Ample time for a change to reach nginx. */
const SETTLE_MS = 500
/** What counting may add to a ratio. */
const TRAFFIC_ADDS = 0.15

const withLists = new WeakSet<Fleet>()

export function pagePort({ gatewayPort }: NodePlace): number {
  return gatewayPort + 1
}

function countedPort({ gatewayPort }: NodePlace): number {
  return gatewayPort + 4
}

export function pageSite(node: NodePlace): string {
  const traffic = 'include snippets/raft-nginx/traffic.conf; location'
  return siteOf(pagePort(node), POOL) + siteOf(countedPort(node), POOL).replace('location', traffic)
}

export async function measurePool(stage: Stage, fleet: Fleet): Promise<Row> {
  await compile(fleet, [poolOf(stage.origin.servers)])
  const ours = await measure(stage, fleet, 'pool')
  return { label: 'a pool', must: 1.25, ...ours, ...(await beside(stage, 'pool')) }
}

/** A site has `traffic.conf`, so it may cost that much more than a pool. */
export async function measureSite(stage: Stage, fleet: Fleet): Promise<Row> {
  const { node } = fleet
  const port = node.sitePorts?.http ?? 0
  const site = { kind: 'site', id: HOST }
  await compile(fleet, [
    poolOf(stage.origin.servers),
    { ...site, rule: { pool: POOL, tls: 'off', compress: false } },
  ])
  const ours = await againstPlain(
    stage,
    sideOf(node, () => visitorFor(port, 'pool')),
    plainPages('pool'),
  )
  await checkPool(port, stage.origin.servers)
  await compile(fleet, [{ ...site, rule: null }])
  return { label: 'a site with that pool, whose traffic is counted', must: 1.4, ...ours }
}

export async function measureRules(stage: Stage, fleet: Fleet): Promise<Row> {
  await compileSite(stage, fleet, [])
  const ours = await measure(stage, fleet, 'rules')
  const label = `also ${thousands(stage.entries)} networks and redirects, a header, a limit that does not match`
  return { label, must: 1.3, ...ours, ...(await beside(stage, 'rules')) }
}

/** Two servers of one gateway, of which one has traffic.conf. */
export async function measureTraffic(stage: Stage, fleet: Fleet): Promise<Row> {
  const { node } = fleet
  await compileSite(stage, fleet, [])
  const without = await measure(stage, fleet, 'rules')
  const side = sideOf(node, () => visitorFor(countedPort(node), 'rules'))
  const ours = await againstPlain(stage, side, plainPages('rules'))
  const must = Number((without.ratio + TRAFFIC_ADDS).toFixed(2))
  return {
    label: 'the same with traffic.conf',
    must,
    ...ours,
    note: `${without.ratio.toFixed(2)} without`,
  }
}

export async function measureLimit(stage: Stage, fleet: Fleet): Promise<Row> {
  await compileSite(stage, fleet, [limitOnAll(SLOW_RATE)])
  const beganMs = performance.now()
  const ours = await measure(stage, fleet, 'limit')
  const ahead = ours.units - (SLOW_RATE * (performance.now() - beganMs)) / 1000
  await checkCounted(fleet, ahead)
  const label = 'also a fleet-wide limit on every request'
  return { label, must: 1.6, ...ours, ...(await beside(stage, 'limit')) }
}

/** A smaller burst keeps the counts. So every gateway must now refuse the visitor of the measured one. */
async function checkCounted({ node, nodes }: Fleet, ahead: number): Promise<void> {
  const burst = Math.max(0, Math.floor(ahead * 0.7))
  await writeRules(node, [limitOnAll(SLOW_RATE, burst)])
  for (const each of nodes) {
    const isRefused = async (): Promise<boolean> => (await ask(pagePort(each))).status === 429
    await until(`${each.id} has counted ${burst} requests of the visitor`, isRefused, 5_000)
  }
  await writeRules(node, [limitOnAll(AMPLE_RATE)])
}

export async function measureBans(stage: Stage, fleet: Fleet): Promise<Row> {
  const { node } = fleet
  await compileSite(stage, fleet, [limitOnAll(AMPLE_RATE)])
  const banned = [] as string[]
  const workers = new Set(workersOf(node))
  let isDone = false
  const ban = async (): Promise<void> => {
    while (!isDone) {
      const id = bannedAddress(banned.length)
      banned.push(id)
      await Promise.all([writeRules(node, [{ kind: 'deny', id, rule: {} }]), sleep(1000)])
      for (const pid of workersOf(node)) workers.add(pid)
    }
  }
  const longer = { ...stage, seconds: stage.seconds * BANS_LONGER }
  const measured = measure(longer, fleet, 'limit').finally(() => {
    isDone = true
  })
  const [ours] = await Promise.all([measured, ban()])
  for (const from of banned) {
    if ((await ask(pagePort(node), { from })).status !== 403)
      throw new Error(`${from} is not banned`)
  }
  const note = `${banned.length} bans, ${workers.size - 1} reloads`
  return { label: 'all of it while a ban arrives every second', must: 2.5, ...ours, note }
}

/** Needs a fleet that does not reload by itself. */
export async function measureWorst(stage: Stage, fleet: Fleet, isKnown: boolean): Promise<Row> {
  const { servers, spares } = stage.origin
  await compileSite(stage, fleet, [limitOnAll(AMPLE_RATE)])
  const before = workersOf(fleet.node).join()
  const pool = isKnown ? servers : spares
  await writeRules(fleet.node, [poolOf(pool, { weight: 2 }), ...changeOfEachGroup(isKnown ? 1 : 2)])
  await sleep(SETTLE_MS)
  const ours = await measure(stage, fleet, 'limit', pool)
  if (workersOf(fleet.node).join() !== before) throw new Error('nginx was reloaded meanwhile')
  const traefik = stage.rivals.filter(({ name }) => name === 'Traefik')
  const rivals = await rivalsOf({ ...stage, rivals: traefik }, 'pool', 'limit')
  const label = `everything changed, nothing compiled; ${isKnown ? 'the same' : 'new'} servers`
  return { label, must: 4, below: 'Traefik', ...ours, rivals }
}

/** Besides the pools. @param turn gives other changes */
function changeOfEachGroup(turn: number): RuleChange[] {
  const host = `other${turn}.example`
  return [
    { kind: 'deny', id: `192.0.2.${turn}`, rule: {} },
    { kind: 'maintenance', id: host, rule: {} },
    { kind: 'limit', id: `other${turn}`, rule: { rate: '1/s', match: [`host:${host}`] } },
    { kind: 'redirect', id: `/other${turn}`, rule: { to: '/' } },
    { kind: 'header', id: `/other${turn}/*`, rule: { headers: { 'X-Robots-Tag': 'noindex' } } },
    { kind: 'purge', id: `${host}/*`, rule: {} },
  ]
}

/** The fleet is of no use afterwards. */
export async function measureAlone(stage: Stage, fleet: Fleet): Promise<Row> {
  const { node, nodes } = fleet
  await compileSite(stage, fleet, [limitOnAll(AMPLE_RATE)])
  await Promise.all(nodes.flatMap(each => Object.values(helpersOf(each))).map(killServer))
  await endServer(gatewayServer(node), GRACE_MS)
  await startGateway(node)
  const first = await until('nginx listens again', () => ask(pagePort(node)).catch(() => null))
  if (first.status !== 200)
    throw new Error(`the first request after the restart got ${first.status}`)
  const label = 'all rules after a restart of nginx, with all else dead'
  return { label, ...(await measure(stage, fleet, 'limit')) }
}

async function compileSite(stage: Stage, fleet: Fleet, more: readonly RuleChange[]): Promise<void> {
  const rules = withLists.has(fleet) ? [] : siteRules(stage.entries)
  withLists.add(fleet)
  await compile(fleet, [poolOf(stage.origin.servers), ...rules, ...more])
}

/** Checks the rules right after the load, while the gateway still works as it did under it. */
async function measure(
  stage: Stage,
  { node }: Fleet,
  work: Work,
  servers = stage.origin.servers,
): Promise<Comparison> {
  const port = pagePort(node)
  const ours = await againstPlain(
    stage,
    sideOf(node, () => visitorFor(port, work)),
    plainPages(work),
  )
  if (work !== 'pool') await checkRules(port)
  await checkPool(port, servers)
  return ours
}

async function beside(stage: Stage, work: Work): Promise<Pick<Row, 'control' | 'rivals'>> {
  return { control: await controlOf(stage, plainPages(work)), rivals: await rivalsOf(stage, work) }
}
