/** The servers of `scripts/bench sites`. */

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { siteCertificate } from '../../lib/site-certificate.ts'
import type { Session } from '../session.ts'
import { CANARY_PERCENT, CASES, type CaseName, hostOf, type Protocol } from './cases.ts'
import { command, compile, type Fleet, startSiteManager } from './fleet.ts'
import { type Origin, phpProgram, startOrigin } from './origin.ts'
import { PORTS, startPlain, type WebServer } from './plain.ts'
import { type Rival, startRivals } from './rivals.ts'

interface Sizes {
  /** for which the proxies take turns */
  readonly seconds: number
  /** for which the gateway alone is under full load */
  readonly loadSeconds: number
  /** denied networks, and redirects */
  readonly entries: number
}

export interface Stage extends Sizes {
  readonly session: Session
  readonly origin: Origin
  readonly fleet: Fleet
  readonly plain: WebServer
  /** a second nginx like `plain`; there is none without rivals */
  readonly control: WebServer | null
  readonly rivals: readonly Rival[]
}

export interface Site {
  readonly name: CaseName
  readonly protocol: Protocol
}

export async function startStage(
  session: Session,
  sites: readonly Site[],
  { seconds, loadSeconds, entries, noRivals }: Sizes & { readonly noRivals: boolean },
): Promise<Stage> {
  const { certificate, ca, key } = await siteCertificate([hostOf('*', 'http2')])
  const pemFile = join(session.directory, 'site.pem')
  writeFileSync(pemFile, certificate + ca + key)
  const needsPhp = sites.some(({ name }) => name === 'php')
  const origin = await startOrigin(session, needsPhp ? phpProgram() : null)
  const content = { ...origin, entries, pemFile }
  const plain = await startPlain(session, PORTS.plain, content)
  const control = noRivals ? null : await startPlain(session, PORTS.control, content)
  const rivals = noRivals ? [] : await startRivals(session, content)
  const fleet = await startSiteManager(session)
  for (const site of sites) await createSite(fleet, origin, site)
  await compile(fleet, [])
  return { session, seconds, loadSeconds, entries, origin, fleet, plain, control, rivals }
}

async function createSite(
  { node }: Fleet,
  origin: Origin,
  { name, protocol }: Site,
): Promise<void> {
  const host = hostOf(name, protocol)
  const tls = protocol === 'http1' ? ['--no-tls'] : ['--tls', 'internal']
  await command(node, ['site', 'set', host, ...tls, ...CASES[name].options(origin)])
  if (name === 'cache') await command(node, ['purge', `http://${host}/other`])
  if (name !== 'canary') return
  const next = `next.${host}`
  await command(node, ['pool', 'set', next, ...origin.canaries, '--check', '/'])
  await command(node, ['canary', 'set', host, '--to', next, '--percent', `${CANARY_PERCENT}`])
}
