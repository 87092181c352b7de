/** One site: its parts, its traffic, its backends and its gateways. */

import type { JSX } from 'preact'
import { namesText } from '../../src/lib/pure/format.ts'
import { withQuery } from '../../src/sdk/client/encoding.ts'
import type { PoolList, PoolStatus } from '../../src/sites/model/pools/api-types.ts'
import type { SiteInfo } from '../../src/sites/model/sites/api-types.ts'
import { errorsHint, isCertificateProblem } from '../../src/sites/model/sites/problems.ts'
import { streamPortsOf } from '../../src/sites/model/sites/streams.ts'
import type { TrafficDetail, TrafficRow } from '../../src/sites/model/traffic/api-types.ts'
import { getJson, statusOf } from '../lib/api.ts'
import { type Condition, worstOf } from '../lib/condition.ts'
import { capitalize, formatShare } from '../lib/format.ts'
import { linkTo } from '../lib/location.ts'
import { useJson, usePolled } from '../lib/polling.ts'
import { useRights } from '../lib/rights.ts'
import { ask } from '../parts/actions.tsx'
import {
  Button,
  Card,
  Empty,
  Failure,
  Heading,
  Health,
  Notice,
  Progress,
} from '../parts/basics.tsx'
import { type Column, columnsFor, Table } from '../parts/table.tsx'
import { byTraffic } from '../pools/health.ts'
import { PoolCard } from '../pools/pool-card.tsx'
import { figureColumns, Missing, useRange } from '../traffic/figures.tsx'
import { LatestError, RecentRequests } from '../traffic/requests.tsx'
import { Busiest, Curves } from '../traffic/site-traffic.tsx'
import type { Subject } from '../undo/marks.tsx'
import { Explain } from './explain.tsx'
import { certificateCondition, gatewaysCondition, poolsCondition, siteCondition } from './health.ts'
import { RootDownload, SiteActions } from './site-actions.tsx'
import { readSite } from './site-form.tsx'

const ERRORS_MIN = 5
const ERROR_SHARE_MIN = 0.05

export function SiteView({ name }: { readonly name: string }): JSX.Element {
  const polled = usePolled(name, signal =>
    readSite(name, signal).catch((error: unknown) => {
      // A `server` block of the operator's has only traffic, and may have any name.
      if (statusOf(error) === 404 || statusOf(error) === 400) return false as const
      throw error
    }),
  )
  const mayExplain = useRights().seesFleet
  const site = polled.data || undefined
  const [range, ranges] = useRange('1h')
  const counted = useJson<TrafficDetail>(withQuery('/v1/traffic/detail', { site: name, range }))
  const traffic = counted.data
  const row = traffic?.sites.find(each => each.name === name)
  const isUnknown = polled.data === false && !traffic?.total.requests
  const condition = siteCondition(site, row)
  const isStream = streamPortsOf(site?.spec ?? {}).length > 0
  return (
    <>
      <Heading
        title={name}
        parent={<a href={linkTo('sites')}>Sites</a>}
        tag={site && <span class={`tag ${condition.tone}`}>{condition.text}</span>}
        summary={site ? summaryOf(site) : polled.data === false && 'Not a site of the cluster'}
      >
        {mayExplain && <ExplainButton url={urlOf(name, site)} isStream={isStream} />}
        {site?.mayChange && <SiteActions site={site} />}
      </Heading>
      <Progress of={polled} />
      <Causes site={name} condition={condition} causes={causesOf(site, condition)} />
      {site && <Parts site={site} />}
      <AddressLists {...site?.spec.access} />
      {traffic && <Missing {...traffic} />}
      <Card title="Traffic" tools={ranges}>
        {isUnknown ? (
          <Empty title="No requests in this time">
            No site has this name. A server block of your own shows here once it has had requests.
          </Empty>
        ) : (
          <>
            <Failure error={counted.error} />
            {traffic && (
              <Curves
                traffic={traffic}
                subject={subjectOf(name, site, traffic)}
                isStream={isStream}
              />
            )}
          </>
        )}
      </Card>
      {!isUnknown && polled.data !== null && (
        <>
          <Pools site={site} traffic={traffic} isStream={isStream} />
          <Gateways site={site} rows={traffic?.gateways ?? []} />
          <Groups rows={traffic?.groups} />
          {traffic && <Busiest traffic={traffic} isStream={isStream} />}
          <RecentRequests site={name} isStream={isStream} />
        </>
      )}
    </>
  )
}

function ExplainButton(props: { readonly url: string; readonly isStream: boolean }): JSX.Element {
  return (
    <Button onClick={() => ask(<Explain {...props} />)}>
      {props.isStream ? 'Explain a connection' : 'Explain a URL'}
    </Button>
  )
}

function subjectOf(name: string, site: SiteInfo | undefined, traffic: TrafficDetail): Subject {
  return { site: name, pools: [...(site?.pools ?? []), ...traffic.pools].map(pool => pool.name) }
}

function urlOf(name: string, site: SiteInfo | undefined): string {
  const [stream] = streamPortsOf(site?.spec ?? {})
  if (stream) return `${stream.transport}://${name.replace('*', 'www')}:${stream.port}`
  return `${site?.certificate.state === 'off' ? 'http' : 'https'}://${name.replace('*', 'www')}/`
}

function summaryOf({ names, summary, spec }: SiteInfo): string {
  return [
    names.length > 1 && `also ${names.slice(1).join(', ')}`,
    summary,
    spec.group && `only in group ${spec.group}`,
    spec.reason,
  ]
    .filter(Boolean)
    .join(' · ')
}

/** A `server` block of the operator's has no list of problems, only the cause in its traffic. */
function causesOf(site: SiteInfo | undefined, { cause }: Condition): readonly string[] {
  return site?.problems ?? (cause ? [cause] : [])
}

function Causes({
  site,
  condition,
  causes,
}: {
  readonly site: string
  readonly condition: Condition
  readonly causes: readonly string[]
}): JSX.Element | null {
  const [first, ...others] = causes.map(cause => cause.replace(errorsHint(site), ''))
  if (first === undefined) return null
  return (
    <Notice tone={condition.tone === 'bad' ? 'bad' : 'warn'} title={capitalize(first)}>
      {others.map(cause => (
        <p key={cause}>{capitalize(cause)}</p>
      ))}
      <LatestError site={site} />
    </Notice>
  )
}

function Parts({ site }: { readonly site: SiteInfo }): JSX.Element {
  const { pools, certificate, gateways, state } = site
  const idle = (text: string): Condition => ({ tone: 'idle', text })
  return (
    <div class="card parts">
      <div>
        <small>Backends</small>
        <Health of={pools.length > 0 ? poolsCondition(site) : idle('none needed')} />
      </div>
      <div>
        <small>Gateways</small>
        <Health of={state === 'off' ? idle('off') : gatewaysCondition(gateways)} />
      </div>
      <div>
        <small>Certificate</small>
        <div class="row">
          <Health of={certificateCondition(certificate)} />
          {certificate.state !== 'off' && !isCertificateProblem(certificate) && (
            <small>{certificate.issuer}</small>
          )}
          {certificate.source === 'internal' && <RootDownload />}
        </div>
      </div>
    </div>
  )
}

/** The lists of the whole site. Its paths may have their own. */
function AddressLists({
  allow,
  deny,
}: NonNullable<SiteInfo['spec']['access']>): JSX.Element | null {
  if (allow === undefined && deny === undefined) return null
  return (
    <Card title="Address lists">
      {deny && <p class="footnote">Denied: {deny.join(', ')}</p>}
      {allow && <p class="footnote">Allowed: {allow.join(', ') || 'nobody'}</p>}
    </Card>
  )
}

interface PoolsProps {
  readonly isStream: boolean
  readonly site: SiteInfo | undefined
  readonly traffic: TrafficDetail | null
}

/** Each pool is followed by the pool of its canary. */
async function loadPools(names: readonly string[], signal: AbortSignal): Promise<PoolStatus[]> {
  const read = async (pool: string): Promise<readonly PoolStatus[]> =>
    (await getJson<PoolList>(withQuery('/v1/pools', { pool }), signal)).pools
  const withCanary = async (name: string): Promise<PoolStatus[]> => {
    const pools = await read(name)
    const to = pools[0]?.canary?.to
    // A token for the site may not see the other pool.
    return [...pools, ...(to === undefined ? [] : await read(to).catch(() => []))]
  }
  const all = (await Promise.all(names.map(withCanary))).flat()
  return [...new Map(all.map(pool => [pool.name, pool])).values()]
}

function Pools({ site, traffic, isStream }: PoolsProps): JSX.Element {
  const used = (site?.pools ?? traffic?.pools ?? []).map(({ name }) => name)
  const { data, error } = usePolled(used.toSorted().join(' '), signal => loadPools(used, signal))
  return (
    <>
      <Failure error={error} />
      {data?.map(pool => {
        const use = site?.pools.find(({ name }) => name === pool.name)
        const paths = use && !isStream ? `for ${use.paths.join(' ')}` : undefined
        return (
          <PoolCard
            key={pool.name}
            pool={pool}
            traffic={traffic}
            note={used.includes(pool.name) ? paths : 'canary'}
            isStream={isStream}
            site={use?.isOwn ? site : undefined}
          />
        )
      })}
    </>
  )
}

/** Nothing unless the site's requests fall into several groups. */
function Groups({
  rows = [],
}: {
  readonly rows: readonly TrafficRow[] | undefined
}): JSX.Element | null {
  if (rows.length < 2) return null
  const columns: Column<TrafficRow>[] = [
    { title: 'Group', kind: 'text', cell: ({ name }) => name },
    ...figureColumns((row: TrafficRow) => row),
  ]
  return (
    <Card title="Groups">
      <Table columns={columns} rows={rows} keyOf={({ name }) => name} />
    </Card>
  )
}

/** A gateway that has had many errors in the shown time is not green, even if they have ended. */
function byErrors(row: TrafficRow | undefined): Condition[] {
  if (row === undefined || row.errors < Math.max(ERRORS_MIN, ERROR_SHARE_MIN * row.requests))
    return []
  return [{ tone: 'warn', text: `${formatShare(row.errors / row.requests)} errors` }]
}

function Gateways({
  site,
  rows,
}: {
  readonly site: SiteInfo | undefined
  readonly rows: readonly TrafficRow[]
}): JSX.Element | null {
  const lacking = site?.gateways.lacking ?? []
  const nodes = [
    ...new Set([...rows.map(({ name }) => name), ...lacking.map(({ node }) => node)]),
  ].sort()
  const rowOf = (node: string): TrafficRow | undefined => rows.find(({ name }) => name === node)
  const conditionOf = (node: string): Condition => {
    const lack = lacking.find(each => each.node === node)
    const own: Condition = lack
      ? { tone: lack.state === 'waiting' ? 'warn' : 'bad', text: lack.state }
      : site?.state === 'off'
        ? { tone: 'idle', text: 'off' }
        : { tone: 'good', text: 'serving' }
    // The site's problems, above, say why a gateway lacks it.
    return lack ? own : worstOf(own, ...byTraffic(rowOf(node)), ...byErrors(rowOf(node)))
  }
  const total = rows.reduce((sum, { requests }) => sum + requests, 0)
  const columns: Column<string>[] = [
    {
      title: 'Gateway',
      kind: 'text',
      cell: node => namesText([node], lacking.find(each => each.node === node)?.others),
    },
    { title: 'State', kind: 'text', cell: node => <Health of={conditionOf(node)} /> },
    {
      title: 'Share',
      kind: 'number',
      cell: node => formatShare(total > 0 ? (rowOf(node)?.requests ?? 0) / total : null),
    },
    ...figureColumns(rowOf),
    // The figures then stand below those of the backends.
    { title: 'Actions', kind: 'actions', cell: () => null },
  ]
  if (nodes.length === 0) return null
  return (
    <Card title="Gateways">
      <Table
        isEven
        columns={columnsFor(columns, site?.mayChange === true)}
        rows={nodes}
        keyOf={node => node}
      />
    </Card>
  )
}
