/** Measures sites against a hand-written nginx: see `USAGE`. */

import { UsageError } from '../lib/command-line.ts'
import { lineBreaks, writeFigures } from './figures.ts'
import { describeSetup, setupText } from './host.ts'
import {
  COMMON_HELP,
  commonOptions,
  FLAG,
  listOf,
  oneOf,
  option,
  positive,
  readOptions,
  type Values,
  whole,
} from './options.ts'
import { inSession, requireNginx, type Session, within } from './session.ts'
import { CASE_NAMES, PROTOCOLS, type Protocol } from './sites/cases.ts'
import { ADDRESSES } from './sites/http2-visitor.ts'
import { phpProgram } from './sites/origin.ts'
import { failureOf, type Report, ratioText, rowsReport } from './sites/report.ts'
import { installRivals } from './sites/rivals.ts'
import {
  measureBans,
  measureDownload,
  measureHandshakes,
  measureOrdinaryLoad,
  measureRules,
  measureSite,
  type Row,
} from './sites/rows.ts'
import { type Site, type Stage, startStage } from './sites/stage.ts'
import { measureTcp } from './sites/tcp.ts'

export const USAGE = `Measures sites made by "site set": the CPU time of all processes of a gateway, divided by that of a hand-written nginx that
does the same and writes an access log. Takes about 15 minutes. The exit status is 1 if a ratio is higher than it must be.

usage: scripts/bench sites [options]

  --only LIST           some of these sites, each with a page of 1 kB:
                          pool           two backends
                          files          static files
                          cache          cache hits, after a purge of another page
                          limit          a fleet-wide limit that all requests pass
                          hash           backends chosen by the client's address
                          sticky         sticky sessions
                          canary         a canary
                          php            PHP; needs php-fpm
                        or of these rows:
                          ordinary       two backends at 1,000 requests a second; the workers alone
                          download       1 GB from a backend
                          handshake      a full TLS handshake
                          tcp            a TCP site: a connection with one page
                          tcp-download   1 GB through a TCP site
                          rules          two backends, with long lists of denied networks and redirects
                          bans           the same while a ban arrives every second
                        or this, which runs only if it is named:
                          resumed        a resumed TLS handshake
  --protocols LIST      for the sites: http1 is HTTP/1.1 from one address, http2 is HTTPS from many (default: both)
  --seconds N           time for which the proxies of a row take turns (default 2)
  --load-seconds N      time of each row's full load, which gives the share of agent, relay and compiler (default 30)
  --entries N           denied networks, and redirects (default 10000)
  --no-rivals           leave out HAProxy, Caddy, Traefik, and the second plain nginx that shows the method's error
  --install             only fetch these three, from Debian and with micromamba from conda-forge, to /var/tmp
  --write-docs          write the table into agent/docs/reference/benchmarks.md; not for a part of it
  --base-port N         first of 400 loopback ports (default 22000)
${COMMON_HELP}
`

interface Extra {
  readonly site: Site
  measure(stage: Stage): Promise<Row>
}

const POOL: Site = { name: 'pool', protocol: 'http1' }
const TLS_FILES: Site = { name: 'files', protocol: 'http2' }

/** In this order, because the rules of the last two stay. */
const EXTRAS = {
  download: { site: POOL, measure: measureDownload },
  handshake: { site: TLS_FILES, measure: stage => measureHandshakes(stage, 'full') },
  resumed: { site: TLS_FILES, measure: stage => measureHandshakes(stage, 'resumed') },
  tcp: { site: POOL, measure: stage => measureTcp(stage, 'connections') },
  'tcp-download': { site: POOL, measure: stage => measureTcp(stage, 'download') },
  rules: { site: POOL, measure: measureRules },
  bans: { site: POOL, measure: measureBans },
} satisfies Record<string, Extra>

const EXTRA_NAMES = Object.keys(EXTRAS) as readonly (keyof typeof EXTRAS)[]
const NAMES = ['ordinary', ...CASE_NAMES, ...EXTRA_NAMES] as const
export type RowName = (typeof NAMES)[number]
const USUAL: readonly RowName[] = NAMES.filter(name => name !== 'resumed')

/** The rows of earlier releases that are gone, and the row that now answers their question. */
const REPLACED: readonly (readonly [RegExp, RowName])[] = [
  [/^(site|traffic|servers)$/, 'pool'],
  [/^snippet$/, 'handshake'],
  [/^(worst|worst-new|alone|soak)$/, 'bans'],
  [/^flat(-(entries|pools|hosts|wildcards|paths|headers))?$/, 'rules'],
]

function rowName(text: string): RowName {
  const [, replacement] = REPLACED.find(([pattern]) => pattern.test(text)) ?? []
  if (replacement !== undefined) console.error(`the row ${text} is replaced by ${replacement}`)
  return replacement ?? oneOf(NAMES)(text)
}

const TITLES: Readonly<Record<Protocol | 'extras', string>> = {
  http1: 'HTTP/1.1, one client address',
  http2: `HTTPS with HTTP/2, ${ADDRESSES} client addresses`,
  extras: 'other work',
}

const OPTIONS = {
  ...commonOptions(22_000),
  only: option(listOf(rowName), USUAL),
  protocols: option(listOf(oneOf(PROTOCOLS)), PROTOCOLS),
  seconds: option(positive, 2),
  loadSeconds: option(positive, 30),
  entries: option(whole(1, 100_000), 10_000),
  noRivals: FLAG,
  install: FLAG,
  writeDocs: FLAG,
}

type Options = Values<typeof OPTIONS>

export async function main(args: readonly string[]): Promise<number> {
  const options = readOptions(OPTIONS, args)
  if (options.install) return installRivals()
  if (options.writeDocs && (options.only !== USUAL || options.protocols !== PROTOCOLS))
    throw new UsageError('--write-docs needs a whole table: leave out --only and --protocols')
  return inSession(options, async session =>
    (await show(session, options)).every(report => report.holds) ? 0 : 1,
  )
}

/** For the benchmarks that are now rows of this one. @throws Error if a row could not be measured */
export async function showRows(session: Session, options: Partial<Options>): Promise<void> {
  const reports = await show(session, { ...readOptions(OPTIONS, []), ...options })
  if (reports.some(report => report.hasFailed)) throw new Error('not all rows were measured')
}

async function show(session: Session, options: Options): Promise<Report[]> {
  const setup = describeSetup(session, requireNginx({ withMemory: true }))
  const { reports, versions } = await within(session, 'rows', own => measureRows(own, options))
  const host = setupText({ ...setup, versions: { ...setup.versions, ...versions } })
  const times = `${options.seconds} s of turns and ${options.loadSeconds} s of full load for each row`
  const text = [...reports.map(report => report.text), lineBreaks(`${host}\n${times}`)].join('\n\n')
  console.log(text)
  if (options.writeDocs && !reports.some(report => report.hasFailed))
    writeFigures('scripts/bench sites', text)
  return reports
}

interface Planned extends Extra {
  readonly name: string
  readonly title: string
}

function planOf({ only, protocols }: Options): Planned[] {
  const lacksPhp = only.includes('php') && phpProgram() === null
  if (lacksPhp) console.error('PHP is left out: install php-fpm')
  const cases = CASE_NAMES.filter(name => only.includes(name) && !(name === 'php' && lacksPhp))
  const sites = protocols.flatMap(protocol => cases.map(name => ({ name, protocol })))
  // First, so that no gateway is still busy with an earlier row.
  const ordinary = {
    name: 'ordinary',
    title: TITLES.http1,
    site: POOL,
    measure: measureOrdinaryLoad,
  }
  return [
    ...(only.includes('ordinary') ? [ordinary] : []),
    ...sites.map(site => ({
      name: `${site.name}, ${site.protocol}`,
      title: TITLES[site.protocol],
      site,
      measure: (stage: Stage) => measureSite(stage, site),
    })),
    ...EXTRA_NAMES.filter(name => only.includes(name)).map(name => ({
      name,
      title: TITLES.extras,
      ...EXTRAS[name],
    })),
  ]
}

/** A row that fails is reported, and the others are still measured. @returns also the versions of the rivals */
async function measureRows(
  session: Session,
  options: Options,
): Promise<{ reports: Report[]; versions: Record<string, string> }> {
  const plan = planOf(options)
  if (plan.length === 0) return { reports: [], versions: {} }
  const sites = new Map(plan.map(({ site }) => [`${site.name} ${site.protocol}`, site]))
  const stage = await startStage(session, [...sites.values()], options)
  const measured = new Map<string, Row[]>()
  const failures: Report[] = []
  for (const { name, title, measure } of plan) {
    try {
      const row = await measure(stage)
      measured.set(title, [...(measured.get(title) ?? []), row])
      console.error(`${name}: ${ratioText(row.ratio)}`)
    } catch (error) {
      failures.push(failureOf(name, error))
    }
  }
  const sections = [...measured].map(([title, rows]) => ({ title, rows }))
  return {
    reports: sections.length === 0 ? failures : [rowsReport(sections), ...failures],
    versions: Object.fromEntries(stage.rivals.map(({ name, version }) => [name, version])),
  }
}
