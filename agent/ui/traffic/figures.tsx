/** The figures of visitors' requests, as each table shows them. */
import type { JSX } from 'preact'
import type {
  Range,
  TrafficDetail,
  TrafficFigures,
} from '../../src/sites/model/traffic/api-types.ts'
import { formatNumber, formatSeconds, formatShare, NONE } from '../lib/format.ts'
import { linkTo, place, replacePlace } from '../lib/location.ts'
import { useStore } from '../lib/store.ts'
import { Button, Notice } from '../parts/basics.tsx'
import type { Column } from '../parts/table.tsx'

const RANGE_NAMES = { '5m': '5 minutes', '1h': 'Hour', '24h': 'Day', '7d': 'Week' } as const

/** The range that the URL names, and the buttons that choose another. */
export function useRange(usual: Range): readonly [Range, JSX.Element] {
  const { query } = useStore(place)
  const wanted = query.get('range') ?? ''
  const range = Object.hasOwn(RANGE_NAMES, wanted) ? (wanted as Range) : usual
  const choose = (to: string): void =>
    replacePlace(linkTo('sites', { ...Object.fromEntries(query), range: to }))
  const buttons = Object.entries(RANGE_NAMES).map(([each, name]) => (
    <Button key={each} kind="quiet" pressed={each === range} onClick={() => choose(each)}>
      {name}
    </Button>
  ))
  return [
    range,
    <div key="range" class="row tight">
      {buttons}
    </div>,
  ]
}

export function errorShare({ errors, requests }: TrafficFigures): JSX.Element | string {
  if (requests === 0) return NONE
  const share = errors / requests
  return <span class={share >= 0.01 ? 'bad toned' : undefined}>{formatShare(share)}</span>
}

export function figureColumns<Row>(
  figuresOf: (row: Row) => TrafficFigures | undefined,
  percentiles: readonly ('p50' | 'p95' | 'p99')[] = ['p50', 'p95', 'p99'],
): Column<Row>[] {
  const column = (
    title: string,
    cell: (figures: TrafficFigures) => JSX.Element | string,
  ): Column<Row> => ({
    title,
    kind: 'number',
    cell(row) {
      const figures = figuresOf(row)
      return figures ? cell(figures) : NONE
    },
  })
  return [
    column('Requests/s', ({ rate }) => formatNumber(rate)),
    column('Errors', errorShare),
    ...percentiles.map(name => column(name, figures => formatSeconds(figures[name]))),
  ]
}

/** Figures that lack a gateway must not look whole. */
export function Missing({ missing }: Pick<TrafficDetail, 'missing'>): JSX.Element | null {
  if (missing.length === 0) return null
  return (
    <Notice
      tone="warn"
      title={`The figures do not include the requests of ${missing.map(({ node }) => node).join(', ')}`}
    >
      <small>{[...new Set(missing.map(({ reason }) => reason))].join(' · ')}</small>
    </Notice>
  )
}

interface SparklineProps {
  readonly requests: readonly (number | null)[]
  readonly errors: readonly (number | null)[]
}

/** A bar for each step, whose red part is errors. */
export function Sparkline({ requests, errors }: SparklineProps): JSX.Element {
  const most = Math.max(...requests.map(Number)) || 1
  const bars = (values: SparklineProps['errors']): string =>
    values
      .map((value, at) =>
        value ? `M${at + 0.5} 24v-${Math.max(1, (24 * value) / most).toFixed(1)}` : '',
      )
      .join('')
  return (
    <svg
      class="sparkline"
      viewBox={`0 0 ${requests.length} 24`}
      preserveAspectRatio="none"
      aria-hidden="true"
    >
      <path class="accent" d={bars(requests)} />
      <path class="bad" d={bars(errors)} />
    </svg>
  )
}
