/** Measures the rows of `scripts/bench sites`. */

import { setTimeout as sleep } from 'node:timers/promises'
import { poll } from '../../lib/until.ts'
import { thousands } from '../figures.ts'
import { writeRules } from '../rules/fleet.ts'
import { CASES, type CaseName, hostOf, type Protocol } from './cases.ts'
import { type Asker, ask, checkCase, checkRules } from './checks.ts'
import { compile, gatewayOf, helperPids } from './fleet.ts'
import { http2Visitor } from './http2-visitor.ts'
import { CACHED_PATH } from './origin.ts'
import { RULES_HOST, type WebServer } from './plain.ts'
import { bannedAddress, HEADER, siteRules } from './rule-sets.ts'
import type { Site, Stage } from './stage.ts'
import {
  type Comparison,
  compare,
  compareAtOrdinaryLoad,
  compareOthers,
  type Side,
  type Visitor,
} from './turns.ts'
import { downloadVisitor, handshakeVisitor, helloVisitor, pageVisitor } from './visitors.ts'

/** One line of the results. */
export interface Row extends Comparison {
  readonly label: string
  /** the highest ratio that is allowed */
  readonly must?: number
  /** the ratios of other proxies, by name. That of `CONTROL` shows the method's error */
  readonly others?: Readonly<Record<string, number>>
}

type NamedServer = WebServer & { readonly name: string }

export const CONTROL = 'control'
/** The steps of downloads and handshakes are fewer and less alike than those of pages. */
const LONGER = 2
/** At ordinary load a second has only a few turns. */
const LONGER_WITH_PAUSES = 5
/** The last ban may still be on its way, because a rule takes up to a second to reach a site. */
const LAST_BAN_MS = 2_000

const POOL_HOST = hostOf('pool', 'http1')
const withRules = new WeakSet<Stage>()

function askerOf({ ports }: WebServer, host: string, protocol: Protocol = 'http1'): Asker {
  return question => ask(ports[protocol], { ...question, host, isTls: protocol === 'http2' })
}

/** @param visitorOf gives the load of a proxy @param flood see `Side` */
function measure(
  { fleet, plain, origin, seconds, loadSeconds }: Stage,
  visitorOf: (proxy: WebServer) => Visitor,
  flood?: (proxy: WebServer) => Visitor,
): Promise<Comparison> {
  const gateway = gatewayOf(fleet.node)
  const measured = {
    pid: gateway.pid,
    visitor: () => visitorOf(gateway),
    helpers: helperPids(fleet.node),
    ...(flood && { flood: () => flood(gateway) }),
  }
  const side = { pid: plain.pid, visitor: () => visitorOf(plain) }
  return compare(measured, { plain: side, origin: origin.pids, seconds }, loadSeconds)
}

export async function measureSite(stage: Stage, { name, protocol }: Site): Promise<Row> {
  const { fleet, plain, origin, seconds } = stage
  const host = hostOf(name, protocol)
  const others = othersOf(stage, name)
  const gateway = { ...gatewayOf(fleet.node), name: 'raft-nginx' }
  const all = [gateway, { ...plain, name: 'plain nginx' }, ...others]
  // A visitor of a sticky site has been there before.
  const cookies = new Map<number, string | undefined>()
  for (const proxy of all) cookies.set(proxy.pid, (await askerOf(proxy, host, protocol)({})).cookie)
  const visitorOf = ({ pid, ports }: WebServer): Visitor => {
    const cookie = cookies.get(pid)
    const request = {
      host,
      ...(name === 'cache' && { path: CACHED_PATH }),
      ...(cookie !== undefined && { headers: { cookie } }),
    }
    return (protocol === 'http1' ? pageVisitor : http2Visitor)(ports[protocol], request)
  }
  const sideOf = (proxy: WebServer): Side => ({ pid: proxy.pid, visitor: () => visitorOf(proxy) })
  const ours = await measure(stage, visitorOf)
  // Right after the load, the gateway still works as it did under it.
  for (const proxy of all) await checkCase(proxy.name, name, askerOf(proxy, host, protocol), origin)
  const turns = { plain: sideOf(plain), origin: origin.pids, seconds }
  const ratios = await compareOthers(others.map(sideOf), turns)
  return {
    label: CASES[name].label,
    must: CASES[name].must,
    ...ours,
    others: byName(others, ratios),
  }
}

export async function measureOrdinaryLoad(stage: Stage): Promise<Row> {
  const { fleet, plain, origin, seconds } = stage
  const others = othersOf(stage, 'pool')
  const sideOf = ({ pid, ports }: WebServer): Side => ({
    pid,
    visitor: () => pageVisitor(ports.http1, { host: POOL_HOST }),
  })
  const turns = { plain: sideOf(plain), origin: origin.pids, seconds: seconds * LONGER_WITH_PAUSES }
  const gateway = sideOf(gatewayOf(fleet.node))
  const [ours, ...ratios] = await compareAtOrdinaryLoad(gateway, others.map(sideOf), turns)
  const label = 'proxy, workers alone, at ordinary load'
  return { label, must: 1.15, ...ours, others: byName(others, ratios) }
}

/** The control, and the rivals that can do this case. */
function othersOf({ control, rivals }: Stage, name: CaseName): NamedServer[] {
  return [
    ...(control === null ? [] : [{ ...control, name: CONTROL }]),
    ...rivals.filter(({ cases }) => cases.includes(name)),
  ]
}

function byName(others: readonly NamedServer[], ratios: readonly number[]): Record<string, number> {
  return Object.fromEntries(others.map((each, at) => [each.name, ratios[at] ?? Number.NaN]))
}

export async function measureDownload(stage: Stage): Promise<Row> {
  const longer = { ...stage, seconds: stage.seconds * LONGER }
  const ours = await measure(longer, ({ ports }) => downloadVisitor(ports.http1, POOL_HOST))
  return { label: 'a download of 1 GB', ...ours }
}

export async function measureHandshakes(stage: Stage, kind: 'full' | 'resumed'): Promise<Row> {
  const host = hostOf('files', 'http2')
  const ours = await measure(
    { ...stage, seconds: stage.seconds * LONGER },
    ({ ports }) => handshakeVisitor(ports.http2, host, kind === 'resumed'),
    ({ ports }) => helloVisitor(ports.http2, host),
  )
  return { label: `a ${kind} TLS handshake`, ...ours }
}

/** The rules stay, and apply to all sites. */
export async function measureRules(stage: Stage): Promise<Row> {
  await compileRules(stage)
  const label = `${thousands(stage.entries)} denied networks and as many redirects, a header`
  return { label, ...(await measureWithRules(stage)) }
}

export async function measureBans(stage: Stage): Promise<Row> {
  const { node } = stage.fleet
  await compileRules(stage)
  const banned: string[] = []
  let isDone = false
  const ban = async (): Promise<void> => {
    while (!isDone) {
      const id = bannedAddress(banned.length)
      banned.push(id)
      await Promise.all([writeRules(node, [{ kind: 'deny', id, rule: {} }]), sleep(1000)])
    }
  }
  const measured = measureWithRules(stage).finally(() => {
    isDone = true
  })
  const [ours] = await Promise.all([measured, ban()])
  const asker = askerOf(gatewayOf(node), POOL_HOST)
  for (const from of banned) {
    const isBanned = async (): Promise<boolean> => (await asker({ from })).status === 403
    if (!(await poll(isBanned, from === banned.at(-1) ? LAST_BAN_MS : 0)))
      throw new Error(`${from} is not banned`)
  }
  return { label: 'these rules while a ban arrives every second', ...ours }
}

async function compileRules(stage: Stage): Promise<void> {
  if (!withRules.has(stage)) await compile(stage.fleet, siteRules(stage.entries))
  withRules.add(stage)
}

async function measureWithRules(stage: Stage): Promise<Comparison> {
  const ours = await measure(stage, proxy => {
    const host = proxy === stage.plain ? RULES_HOST : POOL_HOST
    return pageVisitor(proxy.ports.http1, { host, expected: HEADER.value })
  })
  await checkRules('raft-nginx', askerOf(gatewayOf(stage.fleet.node), POOL_HOST))
  await checkRules('plain nginx', askerOf(stage.plain, RULES_HOST))
  return ours
}
