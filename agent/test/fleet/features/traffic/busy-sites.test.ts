/** Very busy sites log a sample of their successful requests. */
import { existsSync, mkdirSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { BusySites } from '../../../../src/fleet/features/traffic/collect/busy-sites.ts'
import { parseLine } from '../../../../src/fleet/features/traffic/requests/parse.ts'
import { busyMarkersOf } from '../../../../src/shared/nginx/traffic-logs.ts'
import { countsOf, START, tallyOf } from './fixtures.ts'
import { line, talliesOf } from './lines.ts'

t.test('a line of the sample counts like 20 lines', async t => {
  const fields = {
    pool: 'web',
    hits: 'pool',
    server: 'a:80',
    upstreamStatus: '200',
    header: '0.003',
  }
  const sampled = line({ ...fields, status: '200x20' })
  const countsIn = (lines: string[]) =>
    talliesOf([...lines, line({ ...fields, status: '502', upstreamStatus: '502' })]).map(
      ({ sites, ...rest }) => ({
        ...rest,
        sites: Array.from(sites.values(), ({ outcomes, ...site }) => ({
          ...site,
          names: Array.from(outcomes.values(), ({ names }) => names),
        })),
      }),
    )
  t.strictSame(countsIn([sampled]), countsIn(new Array(20).fill(line(fields))))
  t.equal(parseLine(sampled).status, 200)
})

t.test('a site has its marker while it is busy', async t => {
  const socket = join(t.testdir(), 'agent.sock')
  const directory = busyMarkersOf(socket)
  mkdirSync(join(directory, 'of-an-earlier-agent.example'), { recursive: true })
  let now = 0
  const busy = new BusySites(socket, { now: () => now })
  const markersAfter = (second: number, requests: number, site = 'shop.example'): string[] => {
    now = 1000 * second
    busy.add([tallyOf(START + second, countsOf(requests), { site })])
    return existsSync(directory) ? readdirSync(directory) : []
  }
  t.strictSame(markersAfter(0, 1_500), [])
  t.strictSame(markersAfter(1, 1_500), [])
  t.strictSame(markersAfter(1, 9_000, '~^../other'), [], 'no site has such a name')
  t.strictSame(markersAfter(1, 500), ['shop.example'], 'a second comes in several batches')
  t.strictSame(markersAfter(10, 1_000), ['shop.example'])
  t.strictSame(markersAfter(19, 999), ['shop.example'])
  t.strictSame(markersAfter(20, 999), [])
})
