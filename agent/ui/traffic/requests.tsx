/** A site's recent requests, and the paths that fail most. */
import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { harmless } from '../../src/lib/pure/harmless.ts'
import { withQuery } from '../../src/sdk/client/encoding.ts'
import type { LoggedRequest, SiteRequests } from '../../src/sites/model/traffic/requests.ts'
import { formatSeconds, formatTime, NONE } from '../lib/format.ts'
import { useJson } from '../lib/polling.ts'
import { Button, Card, Failure, State } from '../parts/basics.tsx'
import { type Column, Table } from '../parts/table.tsx'
import { Ranking } from './site-traffic.tsx'

/** By the value of `status`. */
const FILTERS = { errors: 'Errors', '4xx': '4xx', refused: 'Refused', '': 'All' } as const
/** The statuses of a TCP or UDP session exist only in the log. */
const HTTP_ONLY = ['4xx', 'Request', 'Status']
const REQUESTS_SHOWN = 20

const COLUMNS: readonly Column<LoggedRequest>[] = [
  { title: 'Time', cell: ({ time }) => formatTime(time) },
  { title: 'Request', kind: 'text', cell: ({ method, path }) => harmless(`${method} ${path}`) },
  { title: 'Status', cell: request => <State tone={toneOf(request)}>{request.status}</State> },
  { title: 'Cause', kind: 'text', cell: ({ cause }) => harmless(cause) || NONE },
  { title: 'Client', kind: 'text', cell: ({ client }) => harmless(client) },
  { title: 'Backend', cell: ({ backend }) => harmless(backend ?? NONE) },
  { title: 'Gateway', kind: 'text', cell: ({ gateway }) => gateway },
  { title: 'Duration', kind: 'number', cell: ({ duration }) => formatSeconds(duration) },
]

export function RecentRequests({
  site,
  isStream,
}: {
  readonly site: string
  readonly isStream: boolean
}): JSX.Element {
  const fits = (name: string): boolean => !isStream || !HTTP_ONLY.includes(name)
  const [status, setStatus] = useState('errors')
  const { data, error } = useJson<SiteRequests>(
    withQuery('/v1/traffic/requests', { site, status: status || undefined, limit: REQUESTS_SHOWN }),
  )
  const buttons = Object.entries(FILTERS)
    .filter(([value]) => fits(value))
    .map(([value, name]) => (
      <Button key={name} kind="quiet" pressed={value === status} onClick={() => setStatus(value)}>
        {name}
      </Button>
    ))
  const failing = data?.failingPaths.map(({ path, errors }) => ({ name: path, requests: errors }))
  return (
    <>
      {failing && failing.length > 0 && (
        <Ranking title="Paths with the most errors in the last hour" entries={failing} />
      )}
      <Card
        title={isStream ? 'Recent connections' : 'Recent requests'}
        tools={<div class="row tight">{buttons}</div>}
      >
        <Failure error={error} />
        {data?.requests.length === 0 && <p class="footnote">None of these.</p>}
        {data && data.requests.length > 0 && (
          <Table
            columns={COLUMNS.filter(({ title }) => fits(title))}
            rows={data.requests.toReversed()}
            keyOf={({ gateway, id }) => `${gateway} ${id}`}
          />
        )}
        {data?.missing.map(({ node, reason }) => (
          <p key={node} class="footnote">
            {harmless(`Without ${node}: ${reason}`)}
          </p>
        ))}
      </Card>
    </>
  )
}

/** The cause of the site's latest failed request, if there was one within the last minute. */
export function LatestError({ site }: { readonly site: string }): JSX.Element | null {
  const { data } = useJson<SiteRequests>(
    withQuery('/v1/traffic/requests', { site, status: 'errors', seconds: 60, limit: 1 }),
  )
  const [latest] = data?.requests ?? []
  if (latest === undefined) return null
  const { method, path, status, gateway, cause } = latest
  // A TCP or UDP session has no path.
  if (path === '') return <p>{harmless(`The latest error, on ${gateway}: ${cause}.`)}</p>
  return (
    <p>
      {harmless(`The latest error: ${method} ${path} got ${status} on ${gateway}: ${cause}.`)} More
      are below, in Recent requests.
    </p>
  )
}

function toneOf({ isError, status }: LoggedRequest): 'bad' | 'warn' | 'good' {
  if (isError) return 'bad'
  return status >= 400 ? 'warn' : 'good'
}
