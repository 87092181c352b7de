/** Curves over time, with their latest values, or those under the pointer. */
import type { JSX } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import type Plot from 'uplot'
import type { Mark } from '../../src/types/recording.ts'
import { formatClock, formatTime } from '../lib/format.ts'
import { Store, useStore } from '../lib/store.ts'
import { theme } from '../lib/theme.ts'

export interface Curve {
  readonly label: string
  /** a colour of base.css */
  readonly colour: 'accent' | 'second' | 'warn' | 'bad'
  readonly values: readonly (number | null)[]
  /** the figure of the whole time, which is shown in place of the latest value */
  readonly overall?: string
}

export interface ChartMark {
  readonly kind: Mark['kind'] | 'change'
  /** Unix ms */
  readonly at: number
  /** is shown while the pointer is near */
  readonly text?: string
}

interface ChartProps {
  readonly title: string
  /** Unix ms */
  readonly times: readonly number[]
  readonly curves: readonly Curve[]
  /** the oldest first */
  readonly marks: readonly ChartMark[]
  readonly format: (value: number | null) => string
}

const HEIGHT = 160
const DASHES = { election: [5, 3], restart: [1, 3], change: [2, 2] } as const

/** uPlot is a seventh of the page's bytes, and most views have no chart. So the first chart loads it. */
const library = new Store<typeof Plot | 'loading' | 'failed'>('loading')

function loadLibrary(): void {
  import('uplot').then(
    loaded => library.set(loaded.default),
    () => library.set('failed'),
  )
}

export function Chart(props: ChartProps): JSX.Element {
  const { title, times, curves, format } = props
  const box = useRef<HTMLDivElement>(null)
  const plot = useRef<Plot | null>(null)
  const latest = useRef(props)
  latest.current = props
  const [pointed, setPointed] = useState<number | null>(null)
  const themeName = useStore(theme)
  const Library = useStore(library)
  useEffect(loadLibrary, [])
  useEffect(() => {
    if (typeof Library === 'string') return
    const element = box.current as HTMLElement
    const created = new Library(
      optionsOf(element, () => latest.current, setPointed),
      dataOf(latest.current),
      element,
    )
    const observer = new ResizeObserver(() =>
      created.setSize({ width: element.clientWidth, height: HEIGHT }),
    )
    observer.observe(element)
    plot.current = created
    return () => {
      observer.disconnect()
      created.destroy()
    }
  }, [themeName, Library])
  useEffect(() => plot.current?.setData(dataOf(latest.current)), [times, curves, props.marks])
  return (
    <div class="chart">
      <div class="readings">
        {curves.map(({ label, colour, values, overall }) => (
          <p key={label}>
            <small class={`state ${colour}`}>{label}</small>
            <b>{(pointed === null && overall) || format(values.at(pointed ?? -1) ?? null)}</b>
          </p>
        ))}
      </div>
      <div class="plot" ref={box} role="img" aria-label={`${title} over time`} />
      {Library === 'failed' && (
        <small class="pointed">The chart has not loaded; reload the page</small>
      )}
      {pointed !== null && <small class="pointed">{labelAt(props, pointed)}</small>}
    </div>
  )
}

/** The time of a step, and what is marked nearer to it than to its neighbours. */
function labelAt({ times, marks }: ChartProps, step: number): string {
  const time = times[step] ?? 0
  const reach = ((times[1] ?? 0) - (times[0] ?? 0)) / 2
  const near = marks.flatMap(({ at, text }) => (text && Math.abs(at - time) <= reach ? text : []))
  return [formatTime(time), ...near.toReversed()].join(' · ')
}

/** A later curve that is zero throughout is not drawn: a red line on the axis would read as errors. */
function dataOf({ times, curves }: ChartProps): Plot.AlignedData {
  return [
    [...times],
    ...curves.map(({ values }, at) =>
      at === 0 || values.some(Boolean) ? [...values] : values.map(() => null),
    ),
  ]
}

/** A canvas does not understand CSS variables. @returns `rgb(…)` */
function colourOf(element: HTMLElement, name: string): string {
  element.style.color = `var(--${name})`
  return getComputedStyle(element).color
}

function optionsOf(
  element: HTMLElement,
  props: () => ChartProps,
  onPoint: (at: number | null) => void,
): Plot.Options {
  const { curves, format } = props()
  const markColours = {
    election: colourOf(element, 'warn'),
    restart: colourOf(element, 'muted'),
    change: colourOf(element, 'second'),
  }
  const axis = {
    stroke: markColours.restart,
    font: '11px Geist, sans-serif',
    ticks: { show: false },
  }
  const series = curves.map(({ colour }): Plot.Series => {
    const stroke = colourOf(element, colour)
    const points = { show: false, filter: lonePoints, size: 4, fill: stroke }
    return { stroke, width: 1.5, fill: stroke.replace(')', ', 0.06)'), points }
  })
  return {
    width: element.clientWidth,
    height: HEIGHT,
    ms: 1,
    padding: [12, 16, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false }, sync: { key: 'traffic' } },
    series: [{}, ...series],
    scales: {
      x: { range: (_plot, from, to) => [from, Math.max(to, props().marks.at(-1)?.at ?? 0)] },
      y: { range: (_plot, _least, most) => [0, 1.15 * (most || 1)] },
    },
    axes: [
      {
        ...axis,
        size: 26,
        space: 56,
        incrs: [1, 2, 5, 10, 15, 30, 60, 180, 360, 720, 1440, 2880].map(
          minutes => minutes * 60_000,
        ),
        grid: { show: false },
        values: (_plot, ticks) => ticks.map(tickOf),
      },
      {
        ...axis,
        size: 48,
        space: 28,
        grid: { stroke: colourOf(element, 'line'), width: 1 },
        values: (_plot, ticks) => ticks.map(tick => (tick === 0 ? '0' : format(tick))),
      },
    ],
    hooks: {
      setCursor: [({ cursor }) => onPoint(cursor.idx ?? null)],
      draw: [plot => drawMarks(plot, props().marks, markColours)],
    },
  }
}

/** Midnight is named by its day. */
function tickOf(time: number): string {
  const clock = formatClock(time).slice(0, 5)
  if (clock !== '00:00') return clock
  return new Date(time).toLocaleDateString('en-GB', { day: 'numeric', month: 'short' })
}

/** A value between two gaps is on no line. */
function lonePoints({ data }: Plot, series: number): number[] {
  const values = Array.from(data[series] ?? [])
  const has = (at: number): boolean => typeof values[at] === 'number'
  return [...values.keys()].filter(at => has(at) && !has(at - 1) && !has(at + 1))
}

function drawMarks(
  plot: Plot,
  marks: readonly ChartMark[],
  colours: Readonly<Record<ChartMark['kind'], string>>,
): void {
  const { ctx, bbox } = plot
  ctx.save()
  ctx.lineWidth = devicePixelRatio
  for (const { kind, at } of marks) {
    const x = Math.round(plot.valToPos(at, 'x', true)) + 0.5
    if (x < bbox.left) continue
    ctx.strokeStyle = colours[kind]
    ctx.setLineDash(DASHES[kind].map(length => length * devicePixelRatio))
    ctx.stroke(new Path2D(`M${x} ${bbox.top}v${bbox.height}`))
  }
  ctx.restore()
}
