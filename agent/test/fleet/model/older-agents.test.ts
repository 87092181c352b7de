// tier: rest

/** Reason codes beside version 1.2.0. Its sentences are written out here, because it compares them letter by letter. */
import { readFileSync } from 'node:fs'
import t from 'tap'
import {
  conditionsOf,
  failureFields,
  failureOf,
  isAliasRefused,
  siteConditionOf,
  siteProblemFields,
  statusFields,
} from '../../../src/fleet/legacy/model/older-agents.ts'
import { hasMaster, notesOf, obstacleOf } from '../../../src/fleet/model/gateways/state.ts'
import { condition, REASONS } from '../../../src/shared/model/gateways/reasons.ts'
import { gatewayReport } from '../../../src/shared/model/gateways/rules-status.ts'
import { SETTLED } from '../features/compiler/reports.ts'

const STOPPED = 'nginx is not running; it gets the newest files when it starts'
const RELOAD_FOLLOWS = 'a reload follows shortly'
const EDGE_IS_OFF = 'off, or cut off from the core; catches up when it is back'
const KEEPS_EARLIER = 'the earlier version stays, because the new one is faulty'

t.test('an older reader gets its sentences, however the message is worded', async t => {
  t.equal(statusFields([condition('nginx-stopped', 'other words')]).waiting, STOPPED)
  t.equal(statusFields([condition('reload-pending', 'other words')]).waiting, RELOAD_FOLLOWS)
  t.equal(failureFields(condition('edge-offline', 'other words')).failure, EDGE_IS_OFF)
  t.equal(siteProblemFields(condition('site-outdated', 'x'), true).problem, `${KEEPS_EARLIER}: x`)
  const { waiting, problem } = statusFields([
    condition('build-failed', 'a'),
    condition('config-invalid', 'b'),
    condition('old-workers', 'c'),
  ])
  t.strictSame({ waiting, problem }, { waiting: 'c', problem: 'a\nb' })
})

t.test('the sentences of an older agent or compiler become conditions', async t => {
  const cases = [
    [STOPPED, 'nginx-stopped'],
    [RELOAD_FOLLOWS, 'reload-pending'],
    ['rules.reload is "manual": reload nginx, or run "raft-nginx rules compile"', 'reload-manual'],
    ['16 generations of old workers still have clients', 'old-workers'],
    ['a binary upgrade of nginx is under way', 'nginx-upgrading'],
    ['the agent has not caught up with its cluster', 'agent-behind'],
    [
      'only address lists have changed, which cause a reload at most every 5 minutes',
      'reload-deferred',
    ],
    [
      '/etc/a b.conf has changed since nginx was loaded: reload nginx',
      'config-edited',
      '/etc/a b.conf',
    ],
    ['something else', 'unknown'],
  ] as const
  for (const [message, reason, ...subjects] of cases) {
    t.strictSame(conditionsOf({ waiting: message, problem: '' }), [
      { reason, severity: 'waiting', subjects, message },
    ])
  }
  t.strictSame(conditionsOf({ waiting: '', problem: 'full' }), [condition('unknown', 'full')])
  t.equal(hasMaster({ ...SETTLED, waiting: STOPPED }), false)
  t.equal(failureOf({ failure: EDGE_IS_OFF }).reason, 'edge-offline')
  t.equal(failureOf({ failure: 'any words', reason: 'agent-down' }).reason, 'agent-down')
})

t.test('so do the problems of its sites', async t => {
  const older = (problem: string, isServed = true) => ({ sites: ['a.test'], isServed, problem })
  t.equal(siteConditionOf(older('nginx refuses it', false)).reason, 'site-refused')
  t.equal(siteConditionOf(older(`${KEEPS_EARLIER}: x`)).reason, 'site-outdated')
  t.match(siteConditionOf(older('the directory /a b is not below /srv: move it')), {
    reason: 'directory-forbidden',
    subjects: ['/a b'],
  })
  t.ok(isAliasRefused(older('b.test is a name of your server'), 'b.test'))
  const refused = condition('alias-refused', 'b.test is taken by c.test in a file', ['b.test'])
  const newer = { sites: ['a.test'], ...siteProblemFields(refused, true) }
  t.ok(isAliasRefused(newer, 'b.test'))
  t.notOk(isAliasRefused(newer, 'c.test'), 'it is only mentioned')
})

t.test('codes of a newer agent count by their severity', async t => {
  const conditions = [
    { reason: 'newer-hint', severity: 'hint', subjects: [], message: 'a hint', more: 1 },
    { reason: 'newer-wait', severity: 'waiting', subjects: [], message: 'a cause' },
  ]
  const report = gatewayReport.parse({ ...SETTLED, conditions })
  t.equal(obstacleOf(report), 'a cause')
  t.strictSame(notesOf(report), ['nginx is not reloaded yet: a cause'])
})

t.test('conditions have limits, and ours keep to them', async t => {
  const accepts = (conditions: unknown) =>
    gatewayReport.safeParse({ ...SETTLED, conditions }).success
  const long = 'x'.repeat(5_000)
  const largest = condition('build-failed', long, Array(100).fill(long))
  t.ok(accepts([largest]))
  t.notOk(accepts([{ ...largest, message: long }]))
  t.notOk(accepts(Array(17).fill(largest)))
})

t.test('the manual lists each code, and no other', async t => {
  const manual = readFileSync(
    new URL('../../../docs/internals/compiled-rules.md', import.meta.url),
    'utf8',
  )
  const rows = manual.slice(manual.indexOf('## Reason codes')).split('\n').slice(1)
  const codes = rows.flatMap(row => row.split('|')[2]?.match(/(?<=`)[a-z\d-]+(?=`)/g) ?? [])
  t.strictSame(codes.filter(code => code !== 'reason').sort(), Object.keys(REASONS).sort())
})
