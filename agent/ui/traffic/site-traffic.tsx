/** The requests of one site: curves, gateways, and who asks for what. */
import type { ComponentChildren, JSX } from 'preact'
import { harmless } from '../../src/lib/pure/harmless.ts'
import type { TrafficDetail } from '../../src/sites/model/traffic/api-types.ts'
import { formatBytes, formatNumber, formatSeconds, formatShare, plural } from '../lib/format.ts'
import { linkTo } from '../lib/location.ts'
import { useRights } from '../lib/rights.ts'
import { Button, Card } from '../parts/basics.tsx'
import { DENY_FORM } from '../rules/kind-forms.ts'
import { newRule } from '../rules/rule-form.tsx'
import { Chart, type Curve } from '../status/chart.tsx'
import { type Subject, useChangeMarks } from '../undo/marks.tsx'

const CLASSES = [
  ['2xx', 'accent'],
  ['3xx', 'second'],
  ['4xx', 'warn'],
  ['5xx', 'bad'],
] as const
/** A young site shows only the time in which it was counted, but at least so many steps. */
const STEPS_MIN = 12
const BUSIEST_SHOWN = 10

interface TrafficProps {
  readonly traffic: TrafficDetail
}

interface StreamAware extends TrafficProps {
  /** The site is for TCP or UDP, so its requests are connections, and have neither statuses nor paths. */
  readonly isStream: boolean
}

export function Curves({
  traffic,
  subject,
  isStream,
}: StreamAware & { readonly subject: Subject }): JSX.Element {
  const { curves, total, from, stepMs, range, now } = traffic
  const { length } = curves.requests
  const first = Math.max(0, Math.min(length - STEPS_MIN, curves.requests.findIndex(Boolean) - 1))
  const times = curves.requests.map((_, at) => Math.min(now, from + (at + 1) * stepMs)).slice(first)
  const curve = (
    name: keyof typeof curves,
    label: string,
    colour: Curve['colour'],
    overall: string,
  ): Curve => ({
    label,
    colour,
    overall,
    values: curves[name].slice(first),
  })
  const rateOf = (count: number): string =>
    formatNumber((total.rate * count) / (total.requests || 1))
  const shareOf = (count: number): string =>
    formatShare(total.requests > 0 ? count / total.requests : null)
  const { marks, legend } = useChangeMarks(subject, from + first * stepMs)
  const shared = { times, marks }
  const noun = isStream ? 'connection' : 'request'
  const title = isStream ? 'Connections' : 'Requests'
  return (
    <>
      <div class="charts" key={range}>
        <Chart
          {...shared}
          title={title}
          format={formatNumber}
          curves={[
            curve('requests', `${title}/s`, 'accent', formatNumber(total.rate)),
            curve('refused', 'Refused/s', 'warn', rateOf(total.refused)),
            curve('errors', 'Errors/s', 'bad', rateOf(total.errors)),
          ]}
        />
        {!isStream && (
          <Chart
            {...shared}
            title="Status classes"
            format={formatNumber}
            curves={CLASSES.map(([name, colour]) =>
              curve(name, name, colour, shareOf(total.statuses[name])),
            )}
          />
        )}
        <Chart
          {...shared}
          title={isStream ? 'Time to connect' : 'Latency'}
          format={formatSeconds}
          curves={[
            curve('p50', 'p50', 'accent', formatSeconds(total.p50)),
            curve('p95', 'p95', 'second', formatSeconds(total.p95)),
            curve('p99', 'p99', 'warn', formatSeconds(total.p99)),
          ]}
        />
      </div>
      <p class="footnote">
        {plural(total.requests, noun)} in this time · {formatBytes(total.bytesOut)} sent ·{' '}
        {formatBytes(total.bytesIn)} received · {formatNumber(total.refused)} refused by rules ·{' '}
        {plural(total.errors, 'error')}
        {isStream && ' · a connection counts when it ends'}
      </p>
      {legend}
    </>
  )
}

export function Busiest({ traffic, isStream }: StreamAware): JSX.Element {
  const { paths, addresses, refusals } = traffic
  const mayBan = useRights().isAdmin
  const ban = (id: string): JSX.Element => (
    <Button
      kind="quiet"
      label={`Deny on all sites: ${id}`}
      onClick={() => newRule(DENY_FORM, { id })}
    >
      Deny on all sites
    </Button>
  )
  return (
    <div class="thirds">
      {!isStream && <Ranking title="Busiest paths" entries={paths} />}
      <Ranking title="Busiest addresses" entries={addresses} action={mayBan ? ban : undefined} />
      <Ranking
        title="Refusals by rule"
        entries={refusals.map(({ rule, requests }) => ({ name: rule, requests }))}
        label={ruleLink}
      />
    </div>
  )
}

/** @param rule `KIND/ID`, or only a kind */
function ruleLink(rule: string): ComponentChildren {
  const [, kind, id] = /^(\w+)\/(.+)$/s.exec(rule) ?? []
  if (kind === undefined || id === undefined) return rule
  if (id.startsWith('site:')) return `${kind} of the site ${id.replace(/^[^/#]*/, '')}`
  return <a href={linkTo('rules', { kind, search: id })}>{`${kind} ${id}`}</a>
}

interface RankingProps {
  readonly title: string
  readonly entries: TrafficDetail['paths']
  readonly label?: (name: string) => ComponentChildren
  readonly action?: ((name: string) => JSX.Element) | undefined
}

export function Ranking({ title, entries, label, action }: RankingProps): JSX.Element {
  const most = Math.max(1, ...entries.map(({ requests }) => requests))
  return (
    <Card title={title}>
      {entries.length === 0 && <p class="footnote">None in this time.</p>}
      <ol class="ranking">
        {entries.slice(0, BUSIEST_SHOWN).map(({ name, requests }) => (
          <li key={name}>
            <span title={harmless(name)} style={{ '--share': `${(100 * requests) / most}%` }}>
              {label?.(name) ?? harmless(name)}
            </span>
            {formatNumber(requests)}
            {action?.(name)}
          </li>
        ))}
      </ol>
    </Card>
  )
}
