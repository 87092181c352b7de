// tier: rest

/** The Grafana dashboard, the alert rules and the page show the same numbers by the same names. */
import { readdirSync, readFileSync } from 'node:fs'
import { mock } from 'node:test'
import t from 'tap'
import { ALERT_LIMITS, conditionsOf, evaluateAlerts } from '../../../src/platform/conditions.ts'
import type { CurveName, Fleet, FleetHistory } from '../../../src/sites/status/fleet-types.ts'
import { CONFIG_SYNC_FAULTS, testGatewayAlerts } from '../../../src/sites/status/own-part.ts'
import { ALERTS as ALERT_TABLE } from '../../../src/types/alerts.ts'
import { STEP_MS } from '../../../src/types/recording.ts'
import { FIGURES } from '../../../ui/status/figures.ts'
import { serve, WAYS } from '../../server/http/harness.ts'
import { parseMetrics, type Scrape } from '../../server/http/metrics-text.ts'
import { request } from '../../server/http/raw-client.ts'

const AGENT = new URL('../../../', import.meta.url)
const read = (name: string): string => readFileSync(new URL(name, AGENT), 'utf8')
const ALERTS = read('docs/alerts.yml')
const PANELS: readonly { title: string; targets: { expr: string }[] }[] = JSON.parse(
  read('docs/grafana-dashboard.json'),
).panels

/** Alerts whose subject has a view of its own on the page. */
const NOT_OF_FLEET: readonly string[] = ['RaftNginxNoSpareVoter']

/** What a panel shows for the series with this label, if all samples were counted within one step. */
function panelValue({ samples }: Scrape, title: string, by = '', name = ''): number | null {
  const expr =
    PANELS.find(panel => panel.title === title)?.targets[0]?.expr.replace(/\$\{by\}/g, by) ?? ''
  const [metric] = /raft_nginx_\w+/.exec(expr) ?? []
  const labels = [...(expr.match(/\w+="\w+"/g) ?? []), by && `${by}="${name}"`]
  const series = [...samples].filter(
    ([sample]) => sample.split('{')[0] === metric && labels.every(label => sample.includes(label)),
  )
  const total = series.at(-1)?.[1] ?? Number.NaN
  const [, quantile] = /^histogram_quantile\(([\d.]+)/.exec(expr) ?? []
  if (quantile === undefined) return expr.includes('rate(') ? total / (STEP_MS / 1000) : total
  if (total === 0) return null
  const rank = Number(quantile) * total
  let below = { bound: 0, count: 0 }
  for (const [sample, count] of series.slice(0, -1)) {
    const bound = Number(/\ble="(.*?)"/.exec(sample)?.[1])
    if (count >= rank)
      return below.bound + ((bound - below.bound) * (rank - below.count)) / (count - below.count)
    below = { bound, count }
  }
  return below.bound
}

for (const { way, fast } of WAYS) {
  t.test(`each panel computes from /metrics what /v1/fleet shows: ${way}`, async t => {
    let now = 1_800_000_005_000
    const clock = mock.method(Date, 'now', () => now)
    t.teardown(() => clock.mock.restore())
    const { tcp, node } = await serve(t, {
      fast,
      sendToAgent: () => Promise.reject(new Error('gone')),
    })
    const headers = ['X-Raft-Hop: 1', 'X-Raft-Gateway: node1']
    for (const leader of ['node0', null, 'node1', 'node0']) {
      node.leader = leader
      await request(tcp, 'POST /key', { headers, body: '{"a":"b"}' })
      await request(tcp, 'GET /key/a')
    }
    for (const path of ['/readyz', '/v1/kv/a?index=1&wait=1ms']) await request(tcp, `GET ${path}`)
    node.stalenessMs = 250
    const scrape = parseMetrics((await request(tcp, 'GET /metrics')).body)
    now += STEP_MS
    const { total, gateways, hosts }: FleetHistory = JSON.parse(
      (await request(tcp, 'GET /v1/fleet/history')).body,
    )
    t.strictSame(
      [total.reads, total.writes, total.errors].map(curve => curve.at(-1)),
      [0.4, 0.3, 0.1],
    )
    t.strictSame([gateways.map(({ name }) => name), hosts.length], [['(direct)', 'node1'], 1])
    const lines = [
      ...gateways.map(curves => ({ by: 'gateway', curves })),
      ...hosts.map(curves => ({ by: 'host', curves })),
    ]
    for (const figure of Object.keys(total) as CurveName[]) {
      const gaps = lines.map(
        ({ by, curves }) =>
          (panelValue(scrape, FIGURES[figure], by, curves.name) ?? -1) -
          (curves[figure].at(-1) ?? -1),
      )
      t.ok(
        gaps.every(gap => Math.abs(gap) < 1e-6),
        FIGURES[figure],
        { gaps },
      )
    }
    const { members, leader }: Fleet = JSON.parse((await request(tcp, 'GET /v1/fleet')).body)
    const [own, other] = members
    t.equal(panelValue(scrape, FIGURES.term), leader?.term)
    t.equal(panelValue(scrape, FIGURES.staleness), Number(own?.status?.stalenessMs) / 1000)
    t.equal(panelValue(scrape, FIGURES.lag, 'peer', other?.id), other?.lag)
    t.equal(panelValue(scrape, FIGURES.version, 'version', own?.status?.version), 1)
  })
}

t.test('each figure has one name in the dashboard, in the manual and on the page', async t => {
  const files = readdirSync(new URL('ui', AGENT), { recursive: true, encoding: 'utf8' })
  const page = files
    .filter(name => /\.tsx?$/.test(name))
    .map(name => read(`ui/${name}`))
    .filter(code => code.includes('FIGURES'))
    .join()
  for (const [figure, name] of Object.entries(FIGURES)) {
    t.equal(PANELS.filter(({ title }) => title === name).length, 1, name)
    t.ok(read('docs/topics/monitoring.md').includes(name), `${name} in the manual`)
    t.ok(page.includes(`FIGURES.${figure}`) || page.includes(`'${figure}'`), `${name} on the page`)
  }
})

t.test('the problems of the fleet are the alerts, with their limits', async t => {
  const namesIn = (text: string) => text.match(/(?<=alert: )RaftNginx\w+/g) ?? []
  t.strictSame(new Set([...Object.keys(ALERT_TABLE), ...NOT_OF_FLEET]), new Set(namesIn(ALERTS)))
  const { leaderChanges, leaderChangesMinutes, persistSeconds, persistMinutes, certificateDays } =
    ALERT_LIMITS
  const healthy = {
    notReady: '',
    quarantine: null,
    check: null,
    structure: null,
    rules: null,
    leaderChanges,
    persistP99: persistSeconds,
    certificateDays,
  }
  for (const [facts, ending] of [
    [{ leaderChanges: leaderChanges + 1 }, `[${leaderChangesMinutes}m]) > ${leaderChanges}`],
    [{ persistP99: persistSeconds * 1.01 }, `[${persistMinutes}m]))) > ${persistSeconds}`],
    [{ certificateDays: certificateDays - 0.1 }, `< ${certificateDays} * 86400`],
    [{ structure: { state: 'lost', index: null } }, `"${CONFIG_SYNC_FAULTS}"} == 1`],
    [{ check: { verdict: 'undecided' } }, '"undecided"} == 1'],
    [{ isDiskShort: true }, 'disk_short == 1'],
    [{ quarantine: 'differs' }, 'quarantined == 1'],
    [{ notReady: 'stopping' }, 'ready == 0'],
  ] as const) {
    const all = { ...healthy, ...facts }
    const alert = [...evaluateAlerts(all, [], 0), ...conditionsOf(testGatewayAlerts(all), [], 0)]
      .map(found => found.alert)
      .join()
    t.ok(
      ALERTS.split('- alert: ')
        .find(rule => rule.startsWith(`${alert}\n`))
        ?.includes(`${ending}\n`),
      `${alert}: ${ending}`,
    )
  }
})
