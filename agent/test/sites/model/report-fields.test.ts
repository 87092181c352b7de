// tier: rest

/** Conditions, and the fields of a gateway's report that carry them. */
import { readFileSync } from 'node:fs'
import t from 'tap'
import {
  isAliasRefused,
  notesOf,
  obstacleOf,
  siteProblemFields,
  statusFields,
} from '../../../src/sites/model/gateways/state.ts'
import { condition, REASONS } from '../../../src/types/gateways/reasons.ts'
import { gatewayReport } from '../../../src/types/gateways/rules-status.ts'
import { SETTLED } from '../compiler/reports.ts'

const KEEPS_EARLIER = 'the earlier version stays, because the new one is faulty'

t.test('the texts of a report follow from its conditions', async t => {
  t.equal(siteProblemFields(condition('site-outdated', 'x'), true).problem, `${KEEPS_EARLIER}: x`)
  const { waiting, problem } = statusFields([
    condition('build-failed', 'a'),
    condition('config-invalid', 'b'),
    condition('old-workers', 'c'),
  ])
  t.strictSame({ waiting, problem }, { waiting: 'c', problem: 'a\nb' })
})

t.test('an alias counts as refused only if it is a subject', async t => {
  const refused = condition('alias-refused', 'b.test is taken by c.test in a file', ['b.test'])
  const problem = { sites: ['a.test'], ...siteProblemFields(refused, true) }
  t.ok(isAliasRefused(problem, 'b.test'))
  t.notOk(isAliasRefused(problem, 'c.test'), 'it is only mentioned')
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
