/** How many requests more than one `limit_req` a fleet lets pass, when one visitor sends to all gateways in turn. */

import { randomUUID } from 'node:crypto'
import { mkdirSync, writeFileSync } from 'node:fs'
import { Agent, get } from 'node:http'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { SimulatedFleet, VOTERS } from '../../../agent/test/sites/limits/simulated-fleet.ts'
import { addEdge } from '../../lib/edges.ts'
import { type NodePlace, type Place, placeOf } from '../../lib/layout.ts'
import { pause, resume } from '../../lib/operations.ts'
import { until } from '../../lib/until.ts'
import { succeeds } from '../client.ts'
import { table } from '../figures.ts'
import { type Session, startCluster, within } from '../session.ts'
import { type RulesOptions, writeRules } from './fleet.ts'

const RATE = 100
const BURST = 20
const SECONDS = 5
/** Further visitors, who send for one second each. */
const STARTS = 3
/** With three voters, these are the ten hosts that a demo cluster can have. */
const EDGES = 7
const FEEDERS = 2
const SIMULATED_EDGES = [100, 1_000]
const CASES = [
  { perSecond: 90, isCutOff: false },
  { perSecond: 200, isCutOff: false },
  { perSecond: 1_000, isCutOff: false },
  { perSecond: 1_000, isCutOff: true },
] as const

interface Sent {
  readonly atMs: number
  readonly hasPassed: boolean
}

/** A stalled nginx would otherwise get more connections than it takes. */
const agent = new Agent({ keepAlive: true, maxSockets: 64 })

export async function measureLimitError(
  session: Session,
  { gateways }: RulesOptions,
): Promise<string> {
  const rows = [
    ['gateways', 'sent a second', `first second, worst of ${STARTS + 1}`, `${SECONDS} seconds`],
  ]
  for (const nodes of gateways) {
    await within(session, `${nodes}`, async part => {
      rows.push(...(await measure((await startCluster(part, { nodes, relay: false, site })).nodes)))
    })
  }
  await within(session, 'edges', async part => {
    rows.push(...(await measure(await startEdges(part), `3 and ${EDGES} edges`)))
  })
  return [
    `Requests that passed \`--rate ${RATE}/s --burst ${BURST}\`, and how many more that is than one \`limit_req\` allows. Real agents and real nginx, on one host:`,
    table(rows),
    "The same with the agents' real code on simulated time and links: two tiers of edges, each with round trips of 100 ms. Each request goes to a random gateway.",
    table(await simulate()),
  ].join('\n\n')
}

function site({ gatewayPort }: NodePlace): string {
  return `server { listen 127.0.0.1:${gatewayPort + 1}; include snippets/raft-nginx/rules.conf; location / { return 204; } }\n`
}

/** The last edge is the one to be cut off, and feeds nobody. */
async function startEdges(session: Session): Promise<NodePlace[]> {
  let place: Place = await startCluster(session, { nodes: 3, relay: false, site })
  const edges = Array.from({ length: EDGES }, (_, at) => ({
    number: 3 + at,
    nginx: true,
    feeds: at < FEEDERS,
  }))
  for (const edge of placeOf(place.directory, { ...place.shape, edges }).edges) {
    mkdirSync(join(edge.prefix, 'sites'), { recursive: true })
    writeFileSync(join(edge.prefix, 'sites/bench.conf'), site(edge))
    place = await addEdge(place, edge.id, { feeds: place.edges.length < FEEDERS })
  }
  return [...place.nodes, ...place.edges]
}

async function simulate(): Promise<string[][]> {
  const rows = [
    ['edges', 'sent a second', 'first second', `${SECONDS} seconds`, `${6 * SECONDS} seconds`],
  ]
  for (const edges of SIMULATED_EDGES) {
    const fleet = new SimulatedFleet({ edges, rate: `${RATE}/s`, burst: BURST })
    await fleet.time.pass(3_000)
    for (const { perSecond } of CASES.filter(({ isCutOff }) => !isCutOff)) {
      const pace = { perSecond, seconds: 6 * SECONDS }
      const sent = await fleet.visit(`${perSecond}`, [...VOTERS, ...fleet.edges], pace)
      const parts = [1, SECONDS, pace.seconds].map(seconds => sent.slice(0, seconds * perSecond))
      rows.push([String(edges), String(perSecond), ...parts.map(describe)])
    }
  }
  return rows
}

async function measure(
  nodes: readonly NodePlace[],
  title = `${nodes.length}`,
): Promise<string[][]> {
  const first = nodes[0]
  const last = nodes.at(-1)
  if (first === undefined || last === undefined) return []
  await writeRules(first, [
    { kind: 'limit', id: 'bench', rule: { rate: `${RATE}/s`, burst: BURST, by: 'query:v' } },
    { kind: 'limit', id: 'ready', rule: { rate: '1/h', match: ['path:/ready'] } },
  ])
  const ports = nodes.map(node => node.gatewayPort + 1)
  for (const port of ports)
    await until('the limit applies', () => succeeds(port, { path: '/ready', status: 429 }))
  await visit(ports, 1_000, 1)
  const rows: string[][] = []
  for (const { perSecond, isCutOff } of CASES) {
    // With its agent frozen, a gateway neither sends nor gets counts.
    if (isCutOff) pause(last)
    const long = await visit(ports, perSecond, SECONDS)
    const starts = [long.slice(0, perSecond)]
    for (let left = STARTS; left > 0; left--) starts.push(await visit(ports, perSecond, 1))
    if (isCutOff) resume(last)
    const worst = starts.reduce((a, b) => (Math.abs(errorOf(b)) > Math.abs(errorOf(a)) ? b : a))
    const name = `${title}${isCutOff ? ', one cut off' : ''}`
    rows.push([name, String(perSecond), describe(worst), describe(long)])
  }
  return rows
}

/** A new visitor sends at an even pace, whether or not earlier requests are answered. */
async function visit(
  ports: readonly number[],
  perSecond: number,
  seconds: number,
): Promise<Sent[]> {
  const path = `/?v=${randomUUID()}`
  const start = performance.now()
  const answers: Promise<Sent>[] = []
  for (let at = 0; at < perSecond * seconds; at++) {
    const earlyMs = start + (at * 1000) / perSecond - performance.now()
    if (earlyMs > 0) await sleep(earlyMs)
    const atMs = performance.now() - start
    const answer = passes(ports[at % ports.length] ?? 0, path).then(hasPassed => ({
      atMs,
      hasPassed,
    }))
    // Reported by Promise.all, after the last request.
    answer.catch(() => {})
    answers.push(answer)
  }
  return Promise.all(answers)
}

function passes(port: number, path: string, attemptsLeft = 2): Promise<boolean> {
  return new Promise((resolve, reject) => {
    const request = get({ host: '127.0.0.1', port, path, agent }, answer => {
      const { statusCode } = answer.resume()
      if (statusCode === 204 || statusCode === 429) resolve(statusCode === 204)
      else reject(new Error(`port ${port} answers ${statusCode}`))
    }).on('error', error => {
      // A reload closes the connections whose request nginx has not read yet.
      const left = attemptsLeft - Number(!request.reusedSocket)
      if (left >= 0) resolve(passes(port, path, left))
      else reject(error)
    })
  })
}

/** Share of requests beyond those that an exact bucket lets pass. */
function errorOf(sent: readonly Sent[]): number {
  const costMs = 1000 / RATE
  let emptyAt = 0
  let allowed = 0
  for (const { atMs } of sent) {
    if (emptyAt - atMs > BURST * costMs) continue
    emptyAt = Math.max(emptyAt, atMs) + costMs
    allowed++
  }
  return countPassed(sent) / allowed - 1
}

function countPassed(sent: readonly Sent[]): number {
  return sent.filter(({ hasPassed }) => hasPassed).length
}

function describe(sent: readonly Sent[]): string {
  const percent = Math.round(errorOf(sent) * 100)
  return `${countPassed(sent)} (${percent > 0 ? '+' : ''}${percent} %)`
}
