// tier: rest

/** What operators see of 1,000 edges. */
import t from 'tap'
import { joinLines } from '../../../src/cli/context.ts'
import { sitesOnOfflineEdges } from '../../../src/sites/apply/report.ts'
import { POLICIES, type Policy } from '../../../src/sites/model/gateways/policies.ts'
import { statusFields } from '../../../src/sites/model/gateways/state.ts'
import { type Receipt, verdict } from '../../../src/sites/model/gateways/verdict.ts'
import { siteHealth } from '../../../src/sites/model/health/site.ts'
import type { SiteStatus } from '../../../src/sites/model/sites/api-types.ts'
import { causeLines, siteGateways, siteVerdict } from '../../../src/sites/model/sites/gateways.ts'
import { requireActive } from '../../../src/sites/site/cli/wait.ts'
import { Attendance } from '../../../src/sites/stages/attendance.ts'
import { rankGateways, stageSizes } from '../../../src/sites/stages/stages.ts'
import { edgeDetailLines, edgeSummaryLines } from '../../../src/sites/status/cli/edges-text.ts'
import { activeLines } from '../../../src/types/gateways/progress-text.ts'
import { EDGE_OFFLINE, NGINX_STOPPED } from '../../../src/types/gateways/reasons.ts'
import { NAMES, thousandEdges } from './thousand.ts'

const { off, states, member } = thousandEdges()
const STOPPED = NGINX_STOPPED.message
const SHOP = { site: 'shop.example', index: 7, reloadIndex: 7 }
const NGINX_DOWN = {
  status: { nginx: 'down' },
  rules: { isExpected: false, ...statusFields([NGINX_STOPPED]) },
} as const
const problem = (
  alert: 'RaftNginxEdgeNotFollowing' | 'RaftNginxRulesNotCompiled',
  detail: string,
) => ({
  conditions: [{ alert, since: 0, detail }],
})

off.add('e017').add('e204')
states.set('e600', NGINX_DOWN)
states.set('e601', { index: 6, status: { stalenessMs: 60_000 } })
states.set('e602', {
  version: '1.1.9',
  ...problem('RaftNginxEdgeNotFollowing', 'upgrade\u001b[2J it'),
})
for (const name of NAMES.slice(900))
  states.set(name, problem('RaftNginxRulesNotCompiled', `cannot write ${name}`))
const { edges } = await member.gateways.reportsWithShortWait(null)

t.test(
  'a command counts the gateways that its change concerns, and names those that lack it',
  async t => {
    const fleet = { node: 'node0', index: 7, gateways: [], edges }
    const said = (change: Partial<Receipt>, policy: Policy = POLICIES.rules) => {
      const patient = { ...policy, timeoutMs: 10_000 }
      const { result, total, behind, failures, waitMs } = verdict(
        { index: 7, ...change },
        fleet,
        patient,
      )
      return {
        lines: activeLines(total, [...new Set([...failures, ...behind])]),
        waits: waitMs > 0,
        fails: result !== 'active',
      }
    }
    t.equal(edges.length, 5, 'equal reports are one')
    const lines = ['active on 498 of 500', `  e017, e204: ${EDGE_OFFLINE.message}`]
    t.strictSame(said({ versions: [{ group: 'eu' }] }), { lines, waits: false, fails: false })
    t.match(said({ versions: [{ group: 'eu' }] }, POLICIES.withdrawal), {
      waits: false,
      fails: true,
    })
    t.match(said({ versions: [{ group: 'eu' }] }, POLICIES.rulesInFiles), { fails: false })
    t.match(said({ versions: [], nodes: new Set(['e017', 'e204']) }), {
      lines: ['active on 0 of 2'],
      fails: true,
    })
    t.match(said({ versions: [{}] }), {
      lines: ['active on 996 of 1,000', 'e601: it has not received', `e600: ${STOPPED}`, 'e017'],
      waits: true,
      fails: true,
    })
    t.strictSame(said({ versions: [], nodes: new Set(['e001']) }).lines, ['active on 1 of 1'])
  },
)

t.test(
  'lists stay short, however many edges lack a change and for however many reasons',
  async t => {
    const lines = activeLines(
      1_000,
      NAMES.map((name, at) => ({ nodes: [name], why: `${at % 100}` })),
    )
    t.match(lines, {
      length: 10,
      1: 'e000, e100, e200, e300, e400 and 5 more: 0',
      9: 'and 920 more',
    })
    const gone = [{ nodes: NAMES, rules: null, failure: 'off' }]
    const gateways = siteGateways(SHOP, { gateways: [], edges: gone })
    t.strictSame([gateways.lacking.length, siteVerdict(gateways).total], [5, 1_000])
    t.strictSame(causeLines(siteVerdict(gateways).behind), [
      'e000, e001, e002, e003, e004 and 995 more: off',
    ])
    t.equal(siteGateways(SHOP, { gateways: [], edges }).serving, 996)
  },
)

t.test('edges that are off count against a site only if no gateway serves it', async t => {
  const siteOn = (...names: string[]) => {
    const own = edges.map(each => ({
      ...each,
      nodes: each.nodes.filter(node => names.includes(node)),
    }))
    const gateways = siteGateways(SHOP, { gateways: [], edges: own })
    const parts = { pools: [], certificate: { state: 'off' }, gateways } as unknown as SiteStatus
    return {
      ...parts,
      name: names.join(),
      ...siteHealth({ ...parts, site: {}, isClosed: false, faults: [] }),
    }
  }
  const sites = [siteOn('e001', 'e017'), siteOn('e017'), siteOn('e001', 'e017', 'e600')]
  t.strictSame(
    sites.map(({ state }) => state),
    ['live', 'down', 'degraded'],
  )
  t.strictSame(sitesOnOfflineEdges(sites, new Set()), [sites[1]], 'apply has not changed it')
  t.strictSame(sitesOnOfflineEdges(sites, new Set(['e017'])), [])
  t.strictSame(sitesOnOfflineEdges(sites.slice(1, 2), new Set()), [], 'the file is active nowhere')
  t.doesNotThrow(() => requireActive(sites.slice(0, 1)))
  t.throws(() => requireActive(sites.slice(1, 2)), /active on 0 of 1/)
  t.throws(() => requireActive(sites.slice(2)), /active on 1 of 3/)
})

t.test('status shows groups and outliers', async t => {
  const text = joinLines(edgeSummaryLines(await member.view.fleet.get(0)))
  t.match(text, '1,000 edges: 895 well, 2 off, 103 in trouble; version 1.2.0 (997), 1.1.9 (1)')
  t.match(text, /^eu +0 +500 +2 +0\nus +0 +500 +0 +103$/m)
  for (const line of [
    'off: e017, e204',
    'cannot follow: e602',
    'nginx in trouble: e600',
    'behind: e601',
    'old version: e602',
    'and 90 more\n  other causes',
  ])
    t.match(text, line)
  t.notMatch(text, '\u001b')
  t.match(member.view.problems()[0], {
    alert: 'RaftNginxEdgesOff',
    detail: '2 of 1,000 (e017, e204)',
  })
})

t.test('one edge, with its place in the tree', async t => {
  const textOf = async (name: string) => {
    const detail = await member.view.detail(name)
    return detail && edgeDetailLines(detail).join('\n')
  }
  t.match(await textOf('e601'), /state +behind.*node0 > e600 > e601/s)
  t.match(await textOf('e017'), /state +off.*not in the tree/s)
  t.equal(await textOf('e1000'), null)
})

t.test('a large stage is judged by a sample, and silent edges do not hold it back', async t => {
  const isEdge = (node: string) => node.startsWith('e')
  t.strictSame([stageSizes(1_000, 1), stageSizes(10_000, 1)[1]], [[1, 100, 1_000], 100])
  const scored = [
    [0, 0, 1, 0, 0],
    [1, 1, 1, 64, -64],
  ].map((score, at) => ({ node: `e${at}`, score }))
  const idle = { node: 'node1', reading: {}, seconds: 30, isUnfit: false }
  t.strictSame(rankGateways([idle], { needs: [['site a']], seconds: 90 }, scored), [
    'e1',
    'node1',
    'e0',
  ])

  const middle = new Attendance(
    { of: 'rules', stage: 2, gateways: [...NAMES.slice(0, 99), 'node1'] },
    isEdge,
  )
  t.strictSame(middle.watched, [...NAMES.slice(0, 16), 'node1'])
  t.strictSame(middle.countedGateways([...NAMES, 'node1']), ['node1'], 'a member always counts')
  t.strictSame(
    [0, 60_000].flatMap(now => middle.trackOverdueEdges(['e003'], now)),
    [],
  )

  const first = new Attendance({ of: 'rules', stage: 1, gateways: ['e001', 'e501'] }, isEdge)
  const looks = [0, 6_000, 7_000, 12_000].map(now =>
    first.trackOverdueEdges(now === 7_000 ? [] : ['e501'], now),
  )
  t.strictSame(looks, [[], [], [], ['e501']], 'its absences add up')
  const chosen = new Attendance(
    { of: 'rules', stage: 1, gateways: ['e001'], first: 'e001' },
    isEdge,
  )
  t.strictSame(
    [0, 60_000].flatMap(now => chosen.trackOverdueEdges(['e001'], now)),
    [],
  )
})
