/** What the parts of `scripts/bench footprint` share: sites on a cluster, and the processes of one host. */

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { NodePlace } from '../../lib/layout.ts'
import { siteCertificate } from '../../lib/site-certificate.ts'
import { send, timeOf } from '../client.ts'
import { familyPssOf, familyUs } from '../host.ts'
import type { ClusterOptions, Session } from '../session.ts'
import {
  command,
  compile,
  type Fleet,
  gatewayOf,
  helperPids,
  startSiteManager,
} from '../sites/fleet.ts'
import { startOrigin } from '../sites/origin.ts'
import { AMPLE_RATE } from '../sites/rule-sets.ts'

const DOMAIN = 'shop.example'
const APPLY_SECONDS = 1_200

export function siteName(number: number): string {
  return `site${number}.${DOMAIN}`
}

/** A cluster whose sites have two backends and a certificate from its own CA. Every tenth has a cache, and as many have a limit. */
export class Hosts {
  readonly fleet: Fleet
  readonly #session: Session
  readonly #servers: readonly string[]
  #added = 0

  private constructor(session: Session, fleet: Fleet, servers: readonly string[]) {
    this.fleet = fleet
    this.#session = session
    this.#servers = servers
  }

  /** @param around runs the start of the cluster */
  static async start(
    session: Session,
    options: ClusterOptions,
    around = (start: () => Promise<Fleet>): Promise<Fleet> => start(),
  ): Promise<Hosts> {
    const { servers } = await startOrigin(session)
    return new Hosts(session, await around(() => startSiteManager(session, options)), servers)
  }

  /** The measured host. */
  get node(): NodePlace {
    return this.fleet.node
  }

  /** All sites then use this certificate. */
  async importWildcard(): Promise<void> {
    const { certificate, ca, key } = await siteCertificate([`*.${DOMAIN}`])
    const body = JSON.stringify({ pem: certificate + ca + key })
    await send(this.node.httpPort, { path: '/v1/certificates/import', body, isOperators: true })
  }

  /** Returns when all gateways serve so many sites, and have no old workers. */
  async apply(count: number): Promise<void> {
    const extras = [{ cache: '10m' }, { limits: [{ rate: `${AMPLE_RATE}/s` }] }]
    const sites = Array.from({ length: count }, (_, at) => [
      siteName(at),
      { to: this.#servers, ...extras[at % 10] },
    ])
    const file = join(this.#session.directory, 'sites.json')
    writeFileSync(file, JSON.stringify({ name: 'bench', sites: Object.fromEntries(sites) }))
    const patience = ['--timeout', '--wait'].flatMap(flag => [flag, `${APPLY_SECONDS}`])
    await command(this.node, ['apply', file, '--yes', ...patience])
    await compile(this.fleet, [])
  }

  /** One more site, by `site set`. @returns the time until all gateways serve it, ms */
  addSite(): Promise<number> {
    const name = `added${this.#added++}.${DOMAIN}`
    const words = ['site', 'set', name, '--to', ...this.#servers]
    return timeOf(() => command(this.node, words))
  }

  /** The proportional set size of each program, MiB. */
  memory(): Record<string, number> {
    return this.#each(familyPssOf)
  }

  /** The CPU time of each program during this work, ms. The compiler's includes that of `nginx -t`. */
  async cpuDuring(work: () => Promise<unknown>): Promise<Record<string, number>> {
    const before = this.#each(familyUs)
    await work()
    return this.#each((pid, name) => (familyUs(pid) - (before[name] ?? 0)) / 1000)
  }

  /** The CPU time of each program without visitors, in percent of a core. */
  async idleCpu(seconds: number): Promise<Record<string, number>> {
    const used = Object.entries(await this.cpuDuring(() => sleep(seconds * 1000)))
    return Object.fromEntries(used.map(([name, ms]) => [name, ms / seconds / 10]))
  }

  #each(figureOf: (pid: number, name: string) => number): Record<string, number> {
    const pids = { nginx: gatewayOf(this.node).pid, ...helperPids(this.node) }
    return Object.fromEntries(
      Object.entries(pids).map(([name, pid]) => [name, figureOf(pid, name)]),
    )
  }
}

export function sumOf(figures: Readonly<Record<string, number>>): number {
  return Object.values(figures).reduce((sum, each) => sum + each, 0)
}
