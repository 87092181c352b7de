/** Lines of the traffic log, as nginx writes them. */
import { LineCounter } from '../../../src/sites/traffic/collect/lines.ts'
import type { Tally } from '../../../src/sites/traffic/collect/tally.ts'

/** A Unix second. */
export const START = 1_800_000_000

const FIELDS = {
  path: '/',
  address: '192.0.2.1',
  bytesIn: '80',
  bytesOut: '1000',
  time: '0.004',
  header: '-',
  response: '-',
  sent: '900',
  completion: 'OK',
  connect: '-',
  limitConn: '-',
  hits: '',
  purge: '',
  /** null: a line of a TCP or UDP site */
  request: 'shop GET' as string | null,
  site: 'shop',
  status: '200',
  rule: '',
  id: '',
  pool: '',
  server: '-',
  upstreamStatus: '-',
}
export type Fields = Partial<typeof FIELDS>

export function line(fields: Fields = {}, second = START): string {
  const all = { ...FIELDS, ...fields }
  const { sent, completion, connect, limitConn, hits, purge, request } = all
  const details = `, "${sent}"900"-"-"-"-"${sent}"${completion}"${connect}"${limitConn}"-"${hits}"${purge}"${request}`
  const values = [
    ...[all.path, all.address, all.bytesIn, all.bytesOut, all.time, all.header],
    request === null ? all.response : all.response + details,
    ...[all.site, all.status, all.rule, all.id, all.pool, all.server, all.upstreamStatus],
  ]
  return `${second}.123${values.join('\t')}\n`
}

export function talliesOf(lines: readonly string[]): Tally[] {
  const counter = new LineCounter()
  counter.add(Buffer.from(lines.join(''), 'latin1'), 0)
  return counter.tallies()
}
