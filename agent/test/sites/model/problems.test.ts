// tier: rest

import t from 'tap'
import { certificateProblems } from '../../../src/sites/certificates/problems.ts'
import { emptyCertificate } from '../../../src/sites/certificates/schedule.ts'
import type { Certificate } from '../../../src/sites/certificates/store.ts'
import { affectedText, listProblems, rootCauses } from '../../../src/sites/model/problems.ts'
import { ADVICE_BY_REASON, ALERTS, adviceFor } from '../../../src/types/alerts.ts'
import type { ReportedProblem } from '../../../src/types/problems.ts'

const DAY_MS = 86_400_000

function problem(alert: string, node: string | null, rest: object = {}): ReportedProblem {
  return { alert: `RaftNginx${alert}`, node, detail: 'broken', ...rest }
}

function idsOf(problems: readonly ReportedProblem[]): string[] {
  return rootCauses(listProblems(problems)).map(({ id }) => id.replace('RaftNginx', ''))
}

t.test('a problem of the cluster is listed once, whatever each member says', async t => {
  const overdue = (node: string, rest: object) => problem('Backups', node, rest)
  t.strictSame(
    idsOf([
      overdue('a', { subject: 'overdue', detail: 'from Monday' }),
      overdue('b', { subject: 'overdue', detail: 'from Sunday' }),
      overdue('b', { subject: 'log' }),
      problem('PoolDown', 'a', { pool: 'shop' }),
      problem('PoolDown', 'b', { pool: 'shop' }),
      problem('NginxDown', 'a'),
      problem('NginxDown', 'b'),
    ]),
    ['Backups/overdue', 'Backups/log', 'PoolDown/shop', 'NginxDown/a', 'NginxDown/b'],
  )
})

t.test('consequences are folded into a cause that is listed', async t => {
  const causedBy = 'RaftNginxRulesNotCompiled/a'
  const site = problem('SiteNotServed', 'a', { site: 'a.example', causedBy })
  const all = [problem('NginxDown', 'a'), problem('RulesNotCompiled', 'a'), site]
  t.strictSame(idsOf(all), ['NginxDown/a'])
  t.strictSame(listProblems(all)[0]?.sites, ['a.example'])
  t.strictSame(idsOf([site]), ['SiteNotServed/a/a.example'])
  const loop = { ...site, causedBy: 'RaftNginxSiteNotServed/a/a.example' }
  t.strictSame(idsOf([loop]), ['SiteNotServed/a/a.example'])
  const unready = problem('NotReady', 'a', { reason: 'leader-unknown', detail: 'reworded' })
  t.strictSame(idsOf([problem('NoLeader', null), unready]), ['NoLeader'])
})

t.test('the summary of a long list can be a cause, and a consequence', async t => {
  const errors = (rest: object) => problem('SiteErrors', 'a', rest)
  const shown = rootCauses(
    listProblems([
      problem('PoolDown', 'a', { pool: 'p1' }),
      problem('PoolDown', 'a', { subject: 'further' }),
      errors({ site: 'a.example', causedBy: 'RaftNginxPoolDown/p1' }),
      errors({ site: 'b.example', causedBy: 'RaftNginxPoolDown/p400' }),
      errors({ subject: 'further', causedBy: 'RaftNginxPoolDown/p1' }),
    ]),
  )
  t.strictSame(shown.map(affectedText), [
    '; this affects a.example and many more',
    '; this affects b.example',
  ])
})

t.test(
  'advice goes by the reason code, which follows from the sentence if it is missing',
  async t => {
    const alert = 'RaftNginxNotReady'
    const adviceOf = (rest: object) =>
      adviceFor({ ...listProblems([problem('NotReady', 'a', rest)])[0], alert })
    t.equal(adviceOf({ reason: 'peer-refused' }), ADVICE_BY_REASON['peer-refused'])
    t.equal(adviceOf({ reason: 'agent-behind', detail: 'b refused: x' }), ALERTS[alert])
    t.equal(
      adviceOf({ detail: 'b refused: a was known with another data directory' }),
      ADVICE_BY_REASON['data-directory-replaced'],
    )
  },
)

t.test('certificates that fail or expire are problems', async t => {
  const certificate = (name: string, daysLeft: number, rest: object = {}): Certificate => {
    const issued = { notBefore: (daysLeft - 90) * DAY_MS, notAfter: daysLeft * DAY_MS }
    return { ...emptyCertificate(name), issued, ...rest } as Certificate
  }
  const failing = { wanted: {}, failure: { message: 'no DNS record' } }
  const all = [
    certificate('a', 16),
    certificate('b', 14),
    certificate('c', 25, failing),
    certificate('d', 1, { isLeftOver: true }),
  ]
  t.strictSame(
    certificateProblems(all, 0).map(({ name, risk }) => `${name}: ${risk}`),
    [
      'fails/c: the certificate c cannot be renewed: no DNS record',
      'expires/b: the certificate b expires at 1970-01-15T00:00:00Z',
    ],
  )
  const many = Array.from({ length: 500 }, (_, at) => certificate(`n${at}`, 25, failing))
  t.match(certificateProblems(many, 0), { length: 11, 10: { subject: 'further', risk: /: 490$/ } })
})
