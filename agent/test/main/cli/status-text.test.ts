/** The layout of `raft-nginx status`. */
import t from 'tap'
import { problemLines, statusProblems } from '../../../src/main/cli/status/problems.ts'
import { sitesLine, statusText } from '../../../src/main/cli/status/status-text.ts'
import {
  type MemberStatus,
  type Status,
  withoutStaleFields,
} from '../../../src/main/cli/status/statuses.ts'
import { evaluateAlerts, type NodeAlertFacts } from '../../../src/platform/conditions.ts'
import { statusFields } from '../../../src/sites/model/gateways/state.ts'
import type { EdgeFleet } from '../../../src/sites/status/commands.ts'
import { ALERTS } from '../../../src/types/alerts.ts'
import { condition } from '../../../src/types/gateways/reasons.ts'
import type { GatewayReport } from '../../../src/types/gateways/rules-status.ts'
import type { Serving, ServingProblem } from '../../../src/types/gateways/serving-status.ts'
import { toleranceOf } from '../../../src/types/tolerance.ts'

const IDS = ['gw0', 'gw1', 'gw2']
const SERVING: Serving = { nginx: 'up', hasSites: true, problems: [] }
const EDGES: EdgeFleet = {
  total: 10,
  failure: '',
  off: 0,
  troubled: 0,
  versions: [],
  groups: [],
  outliers: [],
  serving: [],
}
const RULES: GatewayReport = {
  state: 'compiled',
  latest: 7,
  inForce: 7,
  compiled: 7,
  written: 7,
  isSettled: true,
  hasMemory: true,
  hasNginx: true,
  isExpected: true,
  reload: 'auto',
  compiler: 'running',
  waiting: '',
  problem: '',
}

function statusOf(id: string, given: Partial<Status> = {}): Status {
  return {
    me: { id },
    leader: { id: 'gw0' },
    role: id === 'gw0' ? 'leader' : 'follower',
    term: 2,
    commitIndex: 15,
    appliedIndex: 15,
    ready: true,
    notReady: '',
    stalenessMs: 50,
    version: '1.3.0',
    featureLevel: 11,
    members: IDS.map(id => ({ id, role: 'voter', address: '', raftBind: '', gateway: null })),
    serving: SERVING,
    ...given,
  }
}

/** @param last what differs on gw2; null: it does not respond */
function nodesWith(last: Partial<Status> | null, all: Partial<Status> = {}): MemberStatus[] {
  return IDS.map(id => ({
    id,
    status: id === 'gw2' ? last && statusOf(id, { ...all, ...last }) : statusOf(id, all),
  }))
}

function linesOf(nodes: readonly MemberStatus[], before: readonly string[] = []): string[] {
  const tolerance = toleranceOf(nodes, true)
  const first = statusOf('gw0')
  const problems = [...before, ...problemLines(statusProblems(first, nodes, null))]
  return statusText({ first, nodes, edges: null, tolerance, problems }).split('\n')
}

function failing(...problems: Pick<ServingProblem, 'alert' | 'site' | 'pool'>[]): MemberStatus[] {
  const complete = problems.map(problem => ({ ...problem, since: 0, detail: '', remedy: '' }))
  return nodesWith({ serving: { ...SERVING, problems: complete } })
}

t.test('a healthy cluster says so before any Raft index', async t => {
  t.strictSame(linesOf(nodesWith({})), [
    'sites: served by all 3 gateways',
    'leader: gw0 (according to gw0); 3 voters, 3 ready; survives 1 failure',
    'nothing needs attention',
    '',
    'node  role      term  commit  applied  staleness  ready  version  level',
    'gw0   leader    2     15      15       50 ms      yes    1.3.0    11',
    'gw1   follower  2     15      15       50 ms      yes    1.3.0    11',
    'gw2   follower  2     15      15       50 ms      yes    1.3.0    11',
  ])
})

t.test('problems and warnings come before the tables', async t => {
  const nodes = nodesWith(
    { ready: false, notReady: 'catching up' },
    { rules: { ...RULES, ...statusFields([condition('build-failed', 'disk full')]) } },
  )
  const lines = linesOf(nodes, ['problem: first', '  its remedy'])
  t.strictSame(lines.slice(2, lines.indexOf('')), [
    'problem: first',
    '  its remedy',
    'problem: gw0, gw1, gw2: disk full',
    'warning: the cluster survives no failure',
    `  ${toleranceOf(nodes, true).remedy}`,
    'warning: gw2 is not ready: catching up',
  ])
  t.equal(lines.filter(line => line.includes('disk full')).length, 1)
  t.ok(linesOf(nodesWith(null)).includes('warning: the agent of gw2 does not respond'))
})

t.test('a cause is shown once, with the sites that it affects', async t => {
  const common = { since: 0, detail: 'a consequence', remedy: 'none' }
  const problems: ServingProblem[] = [
    { ...common, alert: 'RaftNginxPoolDown', pool: 'app', detail: 'app is dead', remedy: 'Start' },
    { ...common, alert: 'RaftNginxSiteErrors', site: 'a.test', causedBy: 'RaftNginxPoolDown/app' },
  ]
  const causedBy = 'RaftNginxRulesNotCompiled/gw2'
  const unserved = { ...common, alert: 'RaftNginxSiteNotServed', site: 'b.test', causedBy } as const
  const nodes = nodesWith(
    {
      rules: { ...RULES, ...statusFields([condition('build-failed', 'disk full')]) },
      serving: { ...SERVING, problems: [...problems, unserved] },
    },
    { serving: { ...SERVING, problems } },
  )
  const lines = linesOf(nodes)
  t.strictSame(lines.slice(2, lines.indexOf('')), [
    'problem: app is dead; this affects a.test',
    '  Start',
    'problem: gw2: disk full; this affects b.test',
  ])
})

t.test("the problems of a member's disk and data are shown, as on the page", async t => {
  const health = (facts: Partial<NodeAlertFacts>) => {
    const all = { notReady: '', quarantine: null, check: null, structure: null, ...facts }
    return {
      problems: evaluateAlerts(all, [], 0).filter(({ alert }) => ALERTS[alert].source === 'health'),
    }
  }
  const headlines = (nodes: readonly MemberStatus[]) =>
    linesOf(nodes).filter(line => /^(?:problem|warning|nothing)/.test(line))
  const full = nodesWith({ health: health({ isDiskShort: true, certificateDays: 3 }) })
  t.strictSame(headlines(full), [
    'problem: gw2: its disk is nearly full',
    'problem: gw2: its certificate for peers expires in 3.0 days',
  ])
  t.match(linesOf(full)[3], /^ {2}Make room, or enlarge the disk. In the data directory/)
  const directories = { data: '/srv/raft', log: '/fast/log' }
  const noSpace = nodesWith({ health: health({ isDiskShort: true, freeBytes: 0, directories }) })
  t.strictSame(headlines(noSpace), ['problem: gw2: its disk is full'])
  t.match(linesOf(noSpace)[3], '"df -h /srv/raft /fast/log" shows. In /srv/raft, delete only')
  t.strictSame(headlines(nodesWith({}, { health: health({ leaderChanges: 5 }) })), [
    'problem: 5 changes of the leader in 15 minutes',
  ])
  const quarantine = 'its data differs'
  const quarantined = { ready: false, notReady: quarantine, health: health({ quarantine }) }
  t.strictSame(headlines(nodesWith(quarantined)), [
    'problem: gw2: its data differs',
    'warning: the cluster survives no failure',
  ])
})

t.test('a program finds a lost majority among the problems', async t => {
  const first = statusOf('gw0', { leader: { id: '' }, ready: false, notReady: 'no leader known' })
  const nodes = IDS.map(id => ({ id, status: id === 'gw0' ? first : null }))
  const problems = statusProblems(first, nodes, null)
  t.strictSame(
    problems.map(({ id, causedBy }) => [id, causedBy]),
    [
      ['RaftNginxNoLeader', undefined],
      ['RaftNginxNotReady/gw0', 'RaftNginxNoLeader'],
      ['RaftNginxAgentDown/gw1', undefined],
      ['RaftNginxAgentDown/gw2', undefined],
    ],
  )
  t.strictSame(problemLines(problems), [], 'people read them as warnings')
})

t.test('the line about sites claims only what gateways report', async t => {
  const shop = { site: 'shop.example' }
  const cases: readonly (readonly [MemberStatus[], EdgeFleet | null, string])[] = [
    [nodesWith({}, { serving: { ...SERVING, hasSites: false } }), null, 'none'],
    [nodesWith({}, { serving: { nginx: 'up', problems: [] } }), null, 'served by all 3 gateways'],
    [nodesWith(null), null, 'served by 2 of 3 gateways; state unknown on gw2'],
    [nodesWith({}, { serving: null }), null, 'state unknown on gw0, gw1, gw2'],
    [
      nodesWith({}, { rules: { ...RULES, hasNginx: false } }),
      null,
      'not served, because no member has an nginx',
    ],
    [nodesWith({}), EDGES, 'served by all 13 gateways'],
    [nodesWith({}), { ...EDGES, off: 1 }, 'served by 12 of 13 gateways; state unknown on 1 edge'],
    [
      nodesWith({}),
      { ...EDGES, failure: 'timeout' },
      'served by 3 of 13 gateways; state unknown on 10 edges',
    ],
    [failing({ alert: 'RaftNginxNginxDown' }), null, 'nginx is down on gw2'],
    [
      failing({ alert: 'RaftNginxSiteNotServed', ...shop }),
      null,
      'shop.example not served as configured',
    ],
    [
      failing(
        { alert: 'RaftNginxPoolDown', pool: 'shop' },
        { alert: 'RaftNginxSiteErrors', ...shop },
      ),
      null,
      'errors on shop.example; no healthy backend in pool shop',
    ],
    [
      failing({ alert: 'RaftNginxSiteErrors', ...shop }, { alert: 'RaftNginxSiteErrors' }),
      null,
      'errors on shop.example and many more',
    ],
  ]
  for (const [nodes, edges, text] of cases) t.equal(sitesLine(nodes, edges), `sites: ${text}`)
})

t.test('a fleet that is away is one problem, also through a gateway', async t => {
  const fleet = { state: 'down', lastFailure: 'it was killed' }
  const problems = evaluateAlerts({ notReady: '', quarantine: null, check: null, fleet }, [], 0)
  const stale = { ...RULES, state: 'behind', problem: 'long ago' }
  for (const [given, cause] of [
    [{ fleet, health: { problems } }, ': it was killed'],
    [{ fleet: { state: 'down' }, health: { problems: [] } }, ''],
  ] as const) {
    const lines = linesOf(
      nodesWith(withoutStaleFields(statusOf('gw2', { ...given, rules: stale }))),
    )
    t.equal(lines[0], 'sites: served by 2 of 3 gateways; state unknown on gw2')
    t.strictSame(
      lines.filter(line => /^(?:problem|warning)/.test(line)),
      [`problem: gw2: its site manager is down${cause}`],
    )
    t.match(lines[3], 'nginx keeps its sites and bans, and the store serves on')
  }
})
