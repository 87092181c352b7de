/** Bar chart as SVG: one group per load and concurrency, one bar per target. */

import { grouped } from '../../lib/grouped.ts'
import type { Target } from '../servers/cluster.ts'
import { shownName } from '../servers/cluster.ts'
import { comparedAs, USUAL_CONCURRENCY } from './loads.ts'
import type { Summary } from './summary.ts'

const WIDTH = 760
const LABEL_WIDTH = 190
const VALUE_WIDTH = 90
const BAR = 14
const GAP = 3
const GROUP_GAP = 16
const TOP = 44
/** Follows the reader's colour scheme: black on white or white on black. */
const STYLE = `text { fill: #1f2937 } @media (prefers-color-scheme: dark) { text { fill: #e5e7eb } }`
/**
 * Blue for raft-nginx, warm colours or grey for others. Readable on both backgrounds and for
 * colour-blind readers.
 */
const COLOURS: Readonly<Record<Target, string>> = {
  'agent-pipelined': '#1e40af',
  agent: '#2563eb',
  gateway: '#60a5fa',
  'gateway-follower': '#93c5fd',
  'edge-pipelined': '#0e7490',
  edge: '#06b6d4',
  compared: '#a78bfa',
  'compared-gateway': '#c4b5fd',
  control: '#a78bfa',
  'control-gateway': '#c4b5fd',
  etcd: '#f59e0b',
  'etcd-conns': '#d97706',
  'nginx-etcd': '#8a5a44',
  'nginx-answer': '#b8b8b8',
  'nginx-file': '#737373',
}

/**
 * Draws medians of operations per second. Each group has its own scale, because reads and writes
 * differ by a factor of ten.
 */
export function chartOf(results: readonly Summary[], title: string): string {
  const groups = [...grouped(shownOf(results), groupName)]
  let y = TOP
  const parts: string[] = []
  for (const [name, rows] of groups) {
    parts.push(groupOf(name, rows, y))
    y += (rows.length + 1) * (BAR + GAP) + GROUP_GAP
  }
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${WIDTH} ${y}" width="${WIDTH}" height="${y}" font-family="system-ui, sans-serif" font-size="12" role="img">`,
    `<title>${escaped(title)}</title>`,
    `<style>${STYLE}</style>`,
    text({ x: 0, y: 18, size: 15 }, title),
    text({ x: 0, y: 34, size: 11 }, 'operations per second, medians; each group has its own scale'),
    ...parts,
    '</svg>',
    '',
  ].join('\n')
}

/** The tables show all loads at all concurrencies, the chart a selection. */
function shownOf(results: readonly Summary[]): readonly Summary[] {
  const shown = results.filter(
    ({ load, concurrency }) => load === 'writes' || concurrency === USUAL_CONCURRENCY,
  )
  return shown.length > 0 ? shown : results
}

/** Edge reads are shown in the group of local reads. */
function groupName({ load, concurrency }: Summary): string {
  return `${comparedAs(load)}, c = ${concurrency}`
}

function groupOf(name: string, rows: readonly Summary[], top: number): string {
  const most = Math.max(1, ...rows.map(({ perSecond }) => perSecond))
  const scale = (WIDTH - LABEL_WIDTH - VALUE_WIDTH) / most
  const bars = rows.map(({ target, perSecond }, at) => {
    const y = top + (at + 1) * (BAR + GAP)
    const width = Math.max(1, perSecond * scale).toFixed(1)
    const baseline = y + BAR - 3
    const value = Math.round(perSecond).toLocaleString('en-US')
    return [
      text({ x: 12, y: baseline, size: 12 }, shownName(target)),
      `<rect x="${LABEL_WIDTH}" y="${y}" width="${width}" height="${BAR}" rx="2" fill="${COLOURS[target]}"/>`,
      text({ x: LABEL_WIDTH + Number(width) + 6, y: baseline, size: 11 }, value),
    ].join('\n')
  })
  return [text({ x: 0, y: top + BAR - 3, size: 13 }, name), ...bars].join('\n')
}

function text(
  { x, y, size }: { readonly x: number; readonly y: number; readonly size: number },
  words: string,
): string {
  const place = `x="${x.toFixed(1)}" y="${y.toFixed(1)}" font-size="${size}"`
  return `<text ${place}>${escaped(words)}</text>`
}

function escaped(words: string): string {
  return words.replaceAll('&', '&amp;').replaceAll('<', '&lt;').replaceAll('"', '&quot;')
}
