/** Measures a site with rules against plain nginx: see `USAGE`. */

import { messageOf } from '../../agent/src/lib/error-message.ts'
import { UsageError } from '../lib/command-line.ts'
import type { NodePlace } from '../lib/layout.ts'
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
import { measureFlatness, SERIES_NAMES } from './sites/flatness.ts'
import { type Fleet, startFleet } from './sites/fleet.ts'
import { measureManyServers } from './sites/many-servers.ts'
import {
  measureAlone,
  measureBans,
  measureLimit,
  measurePool,
  measureRules,
  measureSite,
  measureTraffic,
  measureWorst,
  pageSite,
} from './sites/pages.ts'
import { type Report, ratioText, rowsReport, weightsReport } from './sites/report.ts'
import { installRivals, startRivals } from './sites/rivals.ts'
import { soak } from './sites/soak/soak.ts'
import { type Row, type Stage, startStage } from './sites/stage.ts'
import { measureDownload, measureHandshakes, tlsSites } from './sites/streams.ts'

export const USAGE = `Measures the CPU time of all processes of a gateway, divided by that of a plain nginx that does the same with its own
modules. Takes about 5 minutes. The exit status is 1 if a ratio is higher than it must be.

usage: scripts/bench sites [options]

  --only LIST           some of these rows:
                          pool           a page of 1 kB through a pool
                          site           a site with that pool
                          download       1 GB through a pool
                          handshake      a full TLS handshake, with the certificate included by its name
                          snippet        the same with certificates.conf alone
                          rules          a pool, lists, redirects, a header, and a limit that does not match
                          traffic        the same with traffic.conf, which may add 0.15
                          limit          as rules, with a fleet-wide limit on every request
                          bans           all of it while a ban arrives every second
                          alone          all of it after a restart of nginx, with all else dead
                          worst          everything changed and nothing compiled
                          worst-new      the same, with servers that the compiled rules do not know
                          servers        memory and reload time of 1,000 servers
                        or these, which run only if they are named:
                          resumed        a resumed TLS handshake
                          flat           10 against many rules, compiled and live: about 8 minutes. Its parts are flat-entries,
                                         flat-pools, and for limits flat-hosts, flat-wildcards, flat-paths and flat-headers
                          soak           a ban every second, beside keepalive clients, WebSockets and downloads
  --minutes N           length of the soak (default 60)
  --seconds N           time of each part of a measurement (default 3)
  --entries N           denied networks, and redirects (default 10000)
  --no-rivals           leave out HAProxy, Caddy and Traefik
  --install             only fetch these three, from Debian and with micromamba from conda-forge, to /var/tmp
  --write-docs          write the tables into scripts/benchmark/reports.md; not for a part of a table
  --base-port N         first of 400 loopback ports (default 22000)
${COMMON_HELP}
`

interface RowKind {
  readonly reload: 'auto' | 'manual'
  measure(stage: Stage, fleet: Fleet): Promise<Row>
}

/** Rows with the same `reload` share a fleet, whose rules grow in this order. */
const ROWS = {
  pool: { reload: 'auto', measure: measurePool },
  site: { reload: 'auto', measure: measureSite },
  download: { reload: 'auto', measure: measureDownload },
  handshake: {
    reload: 'auto',
    measure: (stage, fleet) => measureHandshakes(stage, fleet, 'named', 'full'),
  },
  snippet: {
    reload: 'auto',
    measure: (stage, fleet) => measureHandshakes(stage, fleet, 'snippet', 'full'),
  },
  resumed: {
    reload: 'auto',
    measure: (stage, fleet) => measureHandshakes(stage, fleet, 'snippet', 'resumed'),
  },
  rules: { reload: 'auto', measure: measureRules },
  traffic: { reload: 'auto', measure: measureTraffic },
  limit: { reload: 'auto', measure: measureLimit },
  bans: { reload: 'auto', measure: measureBans },
  alone: { reload: 'auto', measure: measureAlone },
  worst: { reload: 'manual', measure: (stage, fleet) => measureWorst(stage, fleet, true) },
  'worst-new': { reload: 'manual', measure: (stage, fleet) => measureWorst(stage, fleet, false) },
} satisfies Record<string, RowKind>

export type RowName = keyof typeof ROWS

/** In the order of the table. */
const SHOWN: readonly RowName[] = [
  'pool',
  'site',
  'rules',
  'traffic',
  'limit',
  'bans',
  'worst',
  'worst-new',
  'alone',
  'download',
  'handshake',
  'snippet',
  'resumed',
]
const NAMES = [...SHOWN, 'servers', 'flat', ...SERIES_NAMES, 'soak'] as const
type Name = (typeof NAMES)[number]
const USUAL: readonly Name[] = [...SHOWN.filter(name => name !== 'resumed'), 'servers']
const WITH_RIVALS: readonly Name[] = ['pool', 'rules', 'limit', 'worst', 'worst-new']

const OPTIONS = {
  ...commonOptions(22_000),
  only: option(listOf(oneOf(NAMES)), USUAL),
  seconds: option(positive, 3),
  entries: option(whole(1, 100_000), 10_000),
  minutes: option(whole(1, 600), 60),
  noRivals: FLAG,
  install: FLAG,
  writeDocs: FLAG,
}

type Options = Values<typeof OPTIONS>

export async function main(args: readonly string[]): Promise<number> {
  const options = readOptions(OPTIONS, args)
  if (options.install) return installRivals()
  if (options.writeDocs && markerOf(options.only) === null)
    throw new UsageError('--write-docs needs a whole table: no --only, --only flat or --only soak')
  return inSession(options, async session =>
    (await show(session, options)).every(report => report.holds) ? 0 : 1,
  )
}

/** For the benchmarks that are now rows of this one. @throws Error if a row could not be measured */
export async function showRows(session: Session, options: Partial<Options>): Promise<void> {
  const reports = await show(session, { ...readOptions(OPTIONS, []), ...options })
  if (reports.some(report => report.hasFailed)) throw new Error('not all rows were measured')
}

/** The command whose figures reports.md has, or null. */
function markerOf(only: readonly Name[]): string | null {
  if (only === USUAL) return 'scripts/bench sites'
  return ['flat', 'soak'].includes(only.join()) ? `scripts/bench sites --only ${only[0]}` : null
}

async function show(session: Session, options: Options): Promise<Report[]> {
  const { only, entries } = options
  const setup = describeSetup(session, requireNginx({ withMemory: true }))
  const bare = await startStage(session, options)
  const wantsRivals = !options.noRivals && only.some(name => WITH_RIVALS.includes(name))
  const site = { servers: bare.origin.servers, entries }
  const stage = { ...bare, rivals: wantsRivals ? await startRivals(session, site) : [] }
  const reports = [...(await measureRows(stage, only)), ...(await measureParts(stage, options))]
  const rivals = Object.fromEntries(stage.rivals.map(({ name, version }) => [name, version]))
  const conditions = setupText({ ...setup, versions: { ...setup.versions, ...rivals } })
  const text = [...reports.map(report => report.text), lineBreaks(conditions)].join('\n\n')
  console.log(text)
  const marker = options.writeDocs ? markerOf(only) : null
  if (marker !== null && !reports.some(report => report.hasFailed)) writeFigures(marker, text)
  return reports
}

/** A row that fails is reported, and the others are still measured. */
async function measureRows(stage: Stage, only: readonly Name[]): Promise<Report[]> {
  const measured = new Map<string, Row>()
  const failures: Report[] = []
  const site = (node: NodePlace): string => `${pageSite(node)}\n${tlsSites(node)}`
  for (const reload of ['auto', 'manual'] as const) {
    const kinds = Object.entries(ROWS).filter(
      ([name, kind]) => kind.reload === reload && only.includes(name as RowName),
    )
    if (kinds.length === 0) continue
    await within(stage.session, reload, async session => {
      const fleet = await startFleet(session, reload, site)
      for (const [name, { measure }] of kinds) {
        try {
          const row = await measure(stage, fleet)
          measured.set(name, row)
          console.error(`${row.label}: ${ratioText(row.ratio)}`)
        } catch (error) {
          failures.push(failureOf(name, error))
        }
      }
    })
  }
  const rows = SHOWN.flatMap(name => measured.get(name) ?? [])
  return rows.length === 0 ? failures : [rowsReport(rows), ...failures]
}

/** Those with a fleet and a table of their own. */
async function measureParts(stage: Stage, options: Options): Promise<Report[]> {
  const { only } = options
  const series = SERIES_NAMES.filter(name => only.includes(name) || only.includes('flat'))
  const parts: readonly (readonly [string, boolean, (own: Stage) => Promise<Report>])[] = [
    ['servers', only.includes('servers'), own => measureManyServers(own).then(weightsReport)],
    ['flat', series.length > 0, own => measureFlatness(own, series)],
    ['soak', only.includes('soak'), own => soak(own.session, options)],
  ]
  const reports: Report[] = []
  for (const [name, , measure] of parts.filter(([, isWanted]) => isWanted)) {
    const measured = within(stage.session, name, session => measure({ ...stage, session }))
    reports.push(await measured.catch(error => failureOf(name, error)))
  }
  return reports
}

function failureOf(name: string, error: unknown): Report {
  return { text: `**${name} has failed**: ${messageOf(error)}`, holds: false, hasFailed: true }
}
