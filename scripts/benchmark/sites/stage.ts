/** What all rows of `scripts/bench sites` are measured against. */

import { X509Certificate } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { siteCertificate } from '../../lib/site-certificate.ts'
import type { Session } from '../session.ts'
import { checkPool, checkRules } from './fleet.ts'
import { type Origin, type Plain, PORTS, startOrigin, startPlain, type Work } from './plain.ts'
import type { Rival } from './rivals.ts'
import { HEADER } from './rule-sets.ts'
import { type Comparison, compare, type Side, type Visitor } from './turns.ts'
import { HOST, pageVisitor } from './visitors.ts'

export interface Stage {
  readonly session: Session
  readonly seconds: number
  /** denied networks, and redirects */
  readonly entries: number
  readonly origin: Origin
  readonly plain: Plain
  /** a second nginx like `plain` */
  readonly control: Plain
  readonly rivals: readonly Rival[]
  /** chain and key of `HOST` */
  readonly pem: string
  readonly fingerprint: string
}

/** One line of the results. */
export interface Row extends Comparison {
  readonly label: string
  /** the highest ratio that is allowed */
  readonly must?: number
  /** the ratios of other proxies, by name */
  readonly rivals?: Readonly<Record<string, number>>
  /** the ratio must also be below that of this rival */
  readonly below?: string
  /** of the second plain nginx: the method's error */
  readonly control?: number
  readonly note?: string
}

export async function startStage(
  session: Session,
  { seconds, entries }: Pick<Stage, 'seconds' | 'entries'>,
): Promise<Stage> {
  const { certificate, ca, key } = await siteCertificate([HOST])
  const pem = certificate + ca + key
  const pemFile = join(session.directory, 'site.pem')
  writeFileSync(pemFile, pem)
  const origin = await startOrigin(session)
  const site = { servers: origin.servers, entries, pemFile }
  const plain = await startPlain(session, PORTS.plain, site)
  const control = await startPlain(session, PORTS.control, site)
  await checkPool(plain.ports.pool, origin.servers)
  for (const port of [plain.ports.rules, plain.ports.limit]) await checkRules(port)
  const fingerprint = new X509Certificate(certificate).fingerprint256
  return { session, seconds, entries, origin, plain, control, rivals: [], pem, fingerprint }
}

/** @param visitorOf the load of a plain nginx */
export function againstPlain(
  { plain, origin, seconds }: Stage,
  measured: Side,
  visitorOf: (plain: Plain) => Visitor,
): Promise<Comparison> {
  const side = { pid: plain.pid, hasWorkers: true, visitor: () => visitorOf(plain) }
  return compare({ measured, plain: side, origin: origin.pid, seconds })
}

export async function controlOf(
  stage: Stage,
  visitorOf: (plain: Plain) => Visitor,
): Promise<number> {
  const { control } = stage
  const side = { pid: control.pid, hasWorkers: true, visitor: () => visitorOf(control) }
  return (await againstPlain(stage, side, visitorOf)).ratio
}

export function visitorFor(port: number, work: Work): Visitor {
  return pageVisitor(port, work === 'pool' ? {} : { expected: HEADER.value })
}

export function plainPages(work: Work): (plain: Plain) => Visitor {
  return ({ ports }) => visitorFor(ports[work], work)
}

/** The ratios of the rivals that can do this work. @param plainWork what plain nginx does meanwhile */
export async function rivalsOf(
  stage: Stage,
  work: Work,
  plainWork = work,
): Promise<Record<string, number>> {
  const ratios: Record<string, number> = {}
  for (const { name, pid, ports } of stage.rivals) {
    const port = ports[work]
    if (port === undefined) continue
    await checkPool(port, stage.origin.servers)
    if (work !== 'pool') await checkRules(port)
    const side = { pid, hasWorkers: false, visitor: () => visitorFor(port, work) }
    ratios[name] = (await againstPlain(stage, side, plainPages(plainWork))).ratio
  }
  return ratios
}
