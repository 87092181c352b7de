/** The opening view: all sites, the worst first. With `?site=` it shows one. */
import type { JSX } from 'preact'
import { useMemo, useState } from 'preact/hooks'
import type { SiteList, SiteStatus } from '../../src/sites/model/sites/api-types.ts'
import type { TrafficOverview } from '../../src/sites/model/traffic/api-types.ts'
import { isSigningIn } from '../frame.tsx'
import { getJson } from '../lib/api.ts'
import { type Condition, worstFirst } from '../lib/condition.ts'
import { fleetNow } from '../lib/connection.ts'
import { formatNumber, NONE, plural } from '../lib/format.ts'
import { linkTo, place } from '../lib/location.ts'
import { useJson, usePolled } from '../lib/polling.ts'
import { useRights } from '../lib/rights.ts'
import { useStore } from '../lib/store.ts'
import { ask } from '../parts/actions.tsx'
import { Button, Empty, Heading, Health, Progress } from '../parts/basics.tsx'
import { usePages } from '../parts/pages.tsx'
import { type Column, Table } from '../parts/table.tsx'
import { summarize } from '../status/fleet-view.tsx'
import { Problems } from '../status/problems.tsx'
import { figureColumns, Missing, Sparkline, useRange } from '../traffic/figures.tsx'
import { ApplyForm } from './apply-form.tsx'
import { Explain } from './explain.tsx'
import { Export } from './file.tsx'
import { certificateCondition, poolsCondition, siteCondition } from './health.ts'
import { newSite } from './site-form.tsx'
import { SiteView } from './site-view.tsx'

const PAGE_SIZE = 50
const BY_NAME = new Intl.Collator('en', { numeric: true }).compare
const SOURCES = { acme: 'ACME', internal: 'the internal CA', imported: 'imported', off: '' }

interface Row extends Condition {
  readonly name: string
  /** undefined: a `server` block of the operator's */
  readonly site: SiteStatus | undefined
  readonly traffic: TrafficOverview['rows'][number] | undefined
}

const COLUMNS: readonly Column<Row>[] = [
  {
    title: 'Site',
    kind: 'text',
    cell: ({ name, site }) => (
      <>
        <a href={linkTo('sites', { site: name })}>{name}</a>
        <small class="clipped">
          {site ? site.names.slice(1).join(', ') : 'your own server, or a removed site'}
        </small>
      </>
    ),
  },
  { title: 'Health', kind: 'text', cell: row => <Health of={row} isClipped /> },
  { title: 'Backends', cell: ({ site }) => (site ? backendsOf(site) : NONE) },
  {
    title: 'Certificate',
    cell: ({ site }) =>
      site ? (
        <Health
          of={{
            ...certificateCondition(site.certificate),
            cause: SOURCES[site.certificate.source],
          }}
        />
      ) : (
        NONE
      ),
  },
  {
    title: 'Traffic',
    cell: ({ traffic }) => (traffic?.requests ? <Sparkline {...traffic.curve} /> : NONE),
  },
  ...figureColumns(({ traffic }: Row) => traffic, ['p95']),
]

function backendsOf(site: SiteStatus): JSX.Element | string {
  return site.pools.length > 0 ? <Health of={poolsCondition(site)} /> : NONE
}

export function SitesView(): JSX.Element {
  const name = useStore(place).query.get('site')
  return name === null ? <AllSites /> : <SiteView key={name} name={name} />
}

export async function loadSites(signal: AbortSignal): Promise<SiteStatus[]> {
  const all: SiteStatus[] = []
  for (;;) {
    const { sites, total } = await getJson<SiteList>(
      `/v1/sites?offset=${all.length}&limit=1000`,
      signal,
    )
    all.push(...sites)
    if (sites.length === 0 || all.length >= total) return all
  }
}

/** Equally healthy sites stand by name, so that rows do not jump with their traffic. */
function rowsOf(sites: readonly SiteStatus[], overview: TrafficOverview | null): Row[] {
  const stored = new Map(sites.map(site => [site.name, site]))
  const counted = new Map(
    overview?.rows
      .filter(row => row.requests > 0 || stored.has(row.name))
      .map(row => [row.name, row]),
  )
  return [...new Set([stored, counted].flatMap(some => [...some.keys()].sort(BY_NAME)))]
    .map(name => {
      const site = stored.get(name)
      const traffic = counted.get(name)
      return { name, site, traffic, ...siteCondition(site, traffic) }
    })
    .sort(worstFirst)
}

function AllSites(): JSX.Element {
  const polled = usePolled('sites', loadSites)
  const [range, ranges] = useRange('5m')
  const traffic = useJson<TrafficOverview>(`/v1/traffic?by=site&range=${range}`)
  const [isByTraffic, setByTraffic] = useState(false)
  const rows = useMemo(() => {
    const all = polled.data ? rowsOf(polled.data, traffic.data) : []
    const busiest = ({ traffic }: Row): number => traffic?.requests ?? 0
    return isByTraffic ? all.sort((one, other) => busiest(other) - busiest(one)) : all
  }, [polled.data, traffic.data, isByTraffic])
  const rights = useRights()
  const { shown, search, pager } = usePages('sites', rows, {
    size: PAGE_SIZE,
    textOf: ({ name, site, text }) =>
      `${site?.names.join(' ') ?? name} ${site?.summary ?? ''} ${text}`,
  })
  return (
    <>
      <Heading title="Sites" summary={rows.length > 0 && summaryOf(rows, traffic.data)}>
        {rows.length > 0 && rights.seesFleet && (
          <Button onClick={() => ask(<Explain url="" />)}>Explain a URL</Button>
        )}
        {rows.length > 0 && rights.isAdmin && (
          <Button onClick={() => ask(<Export />)}>Export</Button>
        )}
        {rights.isAdmin && <Button onClick={() => ask(<ApplyForm />)}>Apply a file</Button>}
        {rights.mayCreate('site') && (
          <Button kind="primary" onClick={newSite}>
            New site
          </Button>
        )}
      </Heading>
      <ReadOnly />
      <FleetProblems />
      <Progress
        of={polled.data ? { data: polled.data, error: polled.error ?? traffic.error } : polled}
      />
      {traffic.data && rows.length > 0 && <Missing {...traffic.data} />}
      {polled.data && (
        <div class="card">
          {rows.length === 0 ? (
            <NoSites />
          ) : (
            <>
              <header>
                {search}
                <div class="row">
                  <Button
                    kind="quiet"
                    pressed={isByTraffic}
                    onClick={() => setByTraffic(!isByTraffic)}
                  >
                    Busiest first
                  </Button>
                  {ranges}
                </div>
              </header>
              {shown.length > 0 ? (
                <Table isEven columns={COLUMNS} rows={shown} keyOf={({ name }) => name} />
              ) : (
                <Empty title="No site matches" />
              )}
              {pager}
            </>
          )}
        </div>
      )}
      <FleetLine />
    </>
  )
}

function summaryOf(rows: readonly Row[], traffic: TrafficOverview | null): string {
  const count = (tone: string): number => rows.filter(row => row.tone === tone).length
  const others = rows.filter(({ site }) => site === undefined).length
  const bad = count('bad')
  const warn = count('warn')
  return [
    plural(rows.length - others, 'site'),
    others > 0 && `${plural(others, 'other name')} with traffic`,
    bad > 0 && `${formatNumber(bad)} failing`,
    warn > 0 && `${formatNumber(warn)} degraded or pending`,
    traffic && `${formatNumber(traffic.total.rate)} requests a second`,
  ]
    .filter(Boolean)
    .join(' · ')
}

function NoSites(): JSX.Element {
  return (
    <Empty title="No sites yet" commands={['raft-nginx site set shop.example --to 10.0.0.8:80']}>
      A name and a backend are enough: every gateway then serves the site, with HTTPS and health
      checks, and its traffic shows here.
    </Empty>
  )
}

/** Says why the view has no button for a new site. */
function ReadOnly(): JSX.Element | null {
  const rights = useRights()
  if (rights.mayCreate('site')) return null
  const hasToken = rights.caller.accessor !== null
  return (
    <p class="row muted">
      {hasToken ? 'This token may not add sites.' : 'Adding or changing a site needs a token.'}
      <Button kind="primary" onClick={() => isSigningIn.set(true)}>
        {hasToken ? 'Use another token' : 'Sign in'}
      </Button>
    </p>
  )
}

/** These two follow the fleet's events, so the table need not. */
function FleetProblems(): JSX.Element | null {
  const fleet = useStore(fleetNow)
  return fleet && <Problems fleet={fleet} isBrief />
}

function FleetLine(): JSX.Element | null {
  const fleet = useStore(fleetNow)
  return (
    fleet && (
      <p class="muted">
        <a href={linkTo('fleet')}>The cluster</a>: {summarize(fleet)}
      </p>
    )
  )
}
