// tier: rest

/** The word for a gateway's rules, its problems, and whom an agent asks. */

import t, { type Test } from 'tap'
import { RequestFailed } from '../../../src/lib/os/http-request.ts'
import type { SendToAgent } from '../../../src/platform/agent-client.ts'
import { conditionsOf } from '../../../src/platform/conditions.ts'
import { Gateways } from '../../../src/sites/compiler/agent/gateways.ts'
import { BEHIND_MS, Reporter, type ReportInputs } from '../../../src/sites/compiler/agent/report.ts'
import { BLOCKED_MS } from '../../../src/sites/compiler/process/blocked.ts'
import {
  conditionsOf as conditionsOfReport,
  notesOf,
  statusFields,
} from '../../../src/sites/model/gateways/state.ts'
import { testGatewayAlerts } from '../../../src/sites/status/own-part.ts'
import { condition, NGINX_STOPPED } from '../../../src/types/gateways/reasons.ts'
import type { GatewayReport, GatewayRules } from '../../../src/types/gateways/rules-status.ts'
import { gatherOf } from '../../platform/gather-fixture.ts'
import { serve } from '../../server/http/harness.ts'
import { request } from '../../server/http/raw-client.ts'
import { MEMBERS, SimulatedNode } from '../../server/http/simulated-node.ts'
import { compilerWith, LATE, SETTLED } from './reports.ts'

const ABSENT = {
  compiler: 'absent',
  ...statusFields([condition('compiler-absent', 'no compiler')]),
  compiled: null,
  written: null,
  isSettled: false,
} as const

function factsOf(rules: GatewayRules, rest: Partial<ReportInputs> = {}): ReportInputs {
  const state = { ...rules, conditions: conditionsOfReport(rules) }
  const flags = { hasRules: true, hasSites: true, hasNginx: true, lacksCertificates: false }
  return { state, ...flags, memoryProblem: '', ...rest }
}

/** The state and the alerts after these facts have held for a while. */
function verdictOn(facts: ReportInputs, reporter = new Reporter()): string {
  reporter.report(facts, 0)
  const rules = reporter.report(facts, BEHIND_MS)
  const alerts = conditionsOf(testGatewayAlerts({ structure: null, rules }), [], 0)
  return [rules.state, ...alerts.map(({ alert, detail }) => `${alert}: ${detail}`)].join(', ')
}

t.test('each situation has its word and its alert', async t => {
  const manual = {
    ...LATE,
    reload: 'manual',
    ...statusFields([condition('reload-manual', 'manual')]),
  } as const
  const cases: readonly (readonly [ReportInputs, string])[] = [
    [factsOf(SETTLED), 'compiled'],
    [factsOf({ ...manual, hasMemory: true, inForce: 7 }), 'live'],
    [factsOf({ ...SETTLED, ...ABSENT }), 'live, RaftNginxRulesNotCompiled: no compiler'],
    [factsOf({ ...SETTLED, ...ABSENT }, { hasRules: false }), 'none'],
    [factsOf({ ...LATE, ...ABSENT, inForce: null }, { hasRules: false }), 'none'],
    [factsOf({ ...LATE, ...ABSENT }, { hasNginx: false }), 'stored'],
    [factsOf(manual, { hasSites: false }), 'stored'],
    [factsOf(manual), 'behind, RaftNginxRulesNotInForce: manual'],
    [factsOf(manual, { hasRules: false }), 'behind, RaftNginxRulesNotInForce: manual'],
    [factsOf({ ...manual, inForce: 7, compiled: 7 }), 'behind, RaftNginxRulesNotInForce: manual'],
    [
      factsOf({ ...LATE, ...statusFields([condition('build-failed', 'disk full')]) }),
      'behind, RaftNginxRulesNotInForce: disk full',
    ],
    [
      factsOf({ ...LATE, hasMemory: true }, { memoryProblem: 'no room' }),
      'behind, RaftNginxRulesNotInForce: no room',
    ],
  ]
  for (const [facts, expected] of cases) t.equal(verdictOn(facts), expected)
})

t.test('a gateway that follows a stream of changes is not behind', async t => {
  const reporter = new Reporter()
  const states = [0, 1, 2].map(
    step => reporter.report(factsOf({ ...LATE, inForce: step }), step * BEHIND_MS).state,
  )
  t.strictSame(states, ['changing', 'changing', 'changing'])
})

t.test('commands do not wait for an nginx that is stopped', async t => {
  t.equal(
    new Reporter().report(factsOf({ ...LATE, conditions: [NGINX_STOPPED] }), 0).isExpected,
    false,
  )
})

t.test('the files stay active when the compiler stops', async t => {
  const reporter = new Reporter()
  reporter.report(factsOf({ ...SETTLED, hasMemory: false }), 0)
  t.equal(
    verdictOn(factsOf({ ...LATE, ...ABSENT, inForce: null }), reporter),
    'compiled, RaftNginxRulesNotCompiled: no compiler',
  )
})

t.test('any problem that holds up a certificate shows in a cluster without rules', async t => {
  const notesAfter = (ms: number, lacksCertificates: boolean): string[] => {
    const reporter = new Reporter()
    const conditions = [condition('build-failed', 'the disk is full')]
    const facts = factsOf({ ...SETTLED, conditions }, { hasRules: false, lacksCertificates })
    reporter.report(facts, 0)
    return notesOf(reporter.report(facts, ms))
  }
  t.strictSame(notesAfter(BLOCKED_MS, false), [])
  t.strictSame(notesAfter(BLOCKED_MS - 1, true), [])
  t.strictSame(notesAfter(BLOCKED_MS, true), [
    'problem: the disk is full\nbecause of that, visitors have not got the newest certificates for over a minute',
  ])
})

/** @param members by id: its report; null: it has none; missing: it is down */
function fleetOf(t: Test, members: Map<string, GatewayReport | null>, failure = new Error('gone')) {
  const node = new SimulatedNode()
  t.teardown(() => node.machine.close())
  const asked = [] as string[]
  const time = { now: 0 }
  const send: SendToAgent = async ({ address }, { method, headers }) => {
    const id = MEMBERS.find(member => member.address === address)?.id ?? ''
    asked.push(`${id} ${headers?.['X-Consul-Token']}`)
    const rules = members.get(id)
    if (rules === undefined) throw failure
    const status = rules === null && method === 'POST' ? 404 : 200
    const body = rules === null ? {} : { node: id, rules: { ...rules, newer: 1 }, failure: '' }
    return { status, headers: {}, body: JSON.stringify(body) }
  }
  const gateways = new Gateways({
    node,
    clock: { now: () => time.now },
    gather: gatherOf({ node, send }),
    groupsOf: () => [],
    local: {
      report: () => SETTLED,
      ownServers: async () => [],
      findings: async () => ({ findings: [], failure: '', lack: '', isReloading: false }),
      latestIndex: async () => 7,
      compile: async () => SETTLED,
    },
  })
  return { gateways, asked, time }
}

t.test('a member that is silent may only be slow', async t => {
  const late = new RequestFailed('no response in time', { isLate: true })
  const { gateways } = fleetOf(t, new Map([['node1', SETTLED]]), late)
  const { gateways: all } = await gateways.listing(null)
  t.equal(
    all.at(-1)?.failure,
    'its agent is down or overloaded (no response in time): check that host',
  )
})

t.test('members without a report are named with the cause', async t => {
  const { gateways } = fleetOf(t, new Map([['node1', null]]))
  const { gateways: all } = await gateways.listing(null)
  t.strictSame(
    all.map(({ failure }) => failure),
    ['', 'its status has no report on rules', 'its agent is down (gone): start it'],
  )
  t.strictSame(
    all.map(({ reason }) => reason),
    [undefined, 'agent-error', 'agent-down'],
  )
  const order = { index: 7, timeoutMs: 1_000, token: null, signal: new AbortController().signal }
  for (const member of all.filter(({ node }) => node !== 'node1'))
    t.strictSame(await gateways.compile(member.node, order), member)
  t.match(await gateways.compile('node1', order), { reason: 'agent-too-old' }, 'it lacks the route')
  t.equal(await gateways.compile('node9', order), null)
})

t.test('a command waits for no member that is known to have shared memory', async t => {
  const members = new Map([
    ['node1', SETTLED],
    ['node2', LATE],
  ])
  const { gateways, asked, time } = fleetOf(t, members)
  const withoutMemory = async (token: string | null) =>
    (await gateways.listing(token, { onlyWithoutMemory: true })).gateways
  const names = async () => (await withoutMemory('secret')).map(({ node }) => node)
  t.strictSame([await names(), await names()], Array(2).fill(['node0', 'node2']))
  t.strictSame(asked, ['node1 secret', 'node2 secret', 'node2 secret'])
  members.set('node1', LATE).delete('node2')
  time.now += 60_000
  await names()
  t.match(await withoutMemory(null), [
    { node: 'node0' },
    { node: 'node1', rules: LATE },
    { node: 'node2', failure: /down/ },
  ])
})

t.test('clients of a gateway do not see what nginx says about its configuration', async t => {
  const status = statusFields([
    condition('config-invalid', 'error in /etc/nginx/secret'),
    condition('config-edited', 'secret was edited', ['secret']),
  ])
  const report = { ...LATE, ...status }
  const { tcp, unix } = await serve(t, { compiler: compilerWith(report) })
  t.strictSame(JSON.parse((await request(tcp, 'GET /status')).body).rules, report)
  t.notMatch((await request(unix, 'GET /status')).body, /\bsecret\b/)
})
