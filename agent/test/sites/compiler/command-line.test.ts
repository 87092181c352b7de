// tier: rest

/** What `rules compile`, `status` and commands that change rules make of the members' reports. A stand-in gives these. */
import t, { type Test } from 'tap'
import type { MemberRules } from '../../../src/sites/model/gateways/report.ts'
import { statusFields } from '../../../src/sites/model/gateways/state.ts'
import { condition, type Reason } from '../../../src/types/gateways/reasons.ts'
import type { GatewayReport } from '../../../src/types/gateways/rules-status.ts'
import { run, speaker } from '../../cli/harness.ts'
import { LATE, SETTLED } from './reports.ts'

const DOWN = 'its agent is down'
const NO_COMPILER = {
  ...LATE,
  compiler: 'absent',
  ...statusFields([condition('compiler-absent', 'no compiler')]),
} as const
const NO_NGINX = { ...NO_COMPILER, hasNginx: false, isExpected: false, problem: '' }
const ARRIVED = { ...SETTLED, hasMemory: false }

/** A member reports these one after the other, and stays at the last; null: it is down. */
type Reports = readonly (GatewayReport | null)[]

async function agentWith(t: Test, ...members: readonly Reports[]) {
  const asked = members.map(() => 0)
  const next = (at: number): MemberRules => {
    const reports = members[at] ?? []
    const count = asked[at] ?? 0
    asked[at] = count + 1
    const rules = reports[Math.min(count, reports.length - 1)] ?? null
    return { node: `n${at}`, rules, failure: rules === null ? DOWN : '' }
  }
  const { name, seen } = await speaker(t, ({ line, body }, answer) => {
    const json = (value: object) => answer(200, JSON.stringify(value))
    if (line === 'POST /v1/rules/compile') return json(next(Number(JSON.parse(body).node.slice(1))))
    if (line === 'POST /v1/rules') return json({ written: 1, removed: 0, unchanged: 0 })
    if (line.startsWith('GET /v1/rules?'))
      return json({
        rules: [],
        total: 0,
        counts: {},
        faults: [],
        nginx: { state: 'off', detail: '' },
      })
    if (line.includes('/findings'))
      return json({ node: 'n0', findings: [], failure: '', lack: '', isReloading: false })
    return json({ node: 'n0', index: 7, gateways: members.map((_, at) => next(at)) })
  })
  return { seen, cli: (line: string) => run(['-e', name, ...line.split(' ')]) }
}

t.test('rules compile names each member, and goes on after a failure', async t => {
  const members = [[SETTLED], [null], [NO_COMPILER], [NO_NGINX], [LATE, ARRIVED], [LATE]]
  const { cli } = await agentWith(t, ...members)
  const { code, stdout, stderr } = await cli('rules compile --wait 2')
  t.match(stdout.split('\n'), [
    'n0: unchanged: runs index 7',
    `n1: failed: ${DOWN}`,
    'n2: failed: no compiler',
    'n3: skipped: it has no nginx',
    'n4: compiled: runs index 7',
    'n5: failed: not done in 2 s',
  ])
  t.strictSame([code, stderr], [3, 'raft-nginx: the rules are not compiled on n1, n2, n5\n'])
  const json = await cli('rules compile n4 n0 --json')
  t.equal(json.code, 0)
  t.match(JSON.parse(json.stdout), {
    index: 7,
    gateways: [
      { node: 'n4', result: 'unchanged' },
      { node: 'n0', result: 'unchanged' },
    ],
  })
  t.match(await cli('rules compile n3'), { code: 3 })
  t.match(await cli('rules compile n9'), { code: 1, stderr: 'there is no member n9' })
  for (const wait of ['0', '601', '3601', 'soon'])
    t.match(await cli(`rules compile --wait ${wait}`), { code: 2, stderr: 'at most 600' }, wait)
})

t.test('rules compile fails unless nginx has loaded the present files', async t => {
  const loaded = { ...SETTLED, loadedAt: 1 }
  const edited = { ...loaded, hasEdit: true } as const
  const having = (reason: Reason) => ({
    ...loaded,
    ...statusFields([condition(reason, 'the cause')]),
  })
  const table: readonly (readonly [Reports, code: number, line: string])[] = [
    [[edited, { ...loaded, loadedAt: 2 }], 0, 'n0: reloaded'],
    [[edited, { ...edited, loadedAt: 2 }], 0, 'n0: reloaded'],
    [[edited], 3, 'n0: failed: nginx has not loaded an edit of its files'],
    [[LATE, edited], 3, 'n0: failed: nginx has not loaded an edit of its files'],
    [[edited, { ...edited, ...having('snippets-missing') }], 3, 'n0: failed: the cause'],
    [[edited, { ...having('reload-failed'), loadedAt: 2 }], 3, 'n0: failed: the cause'],
    [[having('config-invalid')], 3, 'n0: failed: the cause'],
    [[loaded, { ...loaded, isSettled: false }], 3, 'n0: failed: not done in'],
    [[{ ...having('reload-pending'), isSettled: false }], 3, 'n0: failed: not done in'],
  ]
  for (const [reports, code, line] of table) {
    const { cli } = await agentWith(t, reports)
    t.match(await cli('rules compile'), { code, stdout: line }, line)
  }
  const { cli } = await agentWith(t, [having('config-invalid')])
  t.match(await cli('rules compile --preview'), { code: 3, stdout: 'n0: would fail: the cause' })
})

t.test('rules compile needs a gateway', async t => {
  const codeWith = async (...members: Reports[]) =>
    (await (await agentWith(t, ...members)).cli('rules compile')).code
  t.strictSame(
    [await codeWith([SETTLED], [NO_NGINX]), await codeWith([NO_NGINX]), await codeWith()],
    [0, 1, 1],
  )
})

t.test('a change waits for each gateway without shared memory', async t => {
  const { cli, seen } = await agentWith(t, [SETTLED], [LATE, LATE, LATE, LATE, ARRIVED], [null])
  t.match(await cli('deny add 192.0.2.1'), { code: 0, stderr: /^warning: n2 .*down\n$/ })
  t.equal(seen.filter(({ line }) => line.includes('/gateways?only')).length, 3)
})

t.test('a change that does not arrive ends unsettled, with the cause', async t => {
  for (const [report, cause] of [
    [{ ...LATE, reload: 'manual' }, 'rules.reload is "manual"'],
    [
      { ...LATE, ...statusFields([condition('config-edited', 'a file was edited')]) },
      'a file was edited',
    ],
    [NO_COMPILER, 'no compiler'],
    [LATE, 'not reloaded in'],
  ] as const) {
    const { cli } = await agentWith(t, [report])
    const { code, stdout, stderr } = await cli('--timeout 1 --json deny add 192.0.2.1')
    t.match([code, JSON.parse(stdout)], [3, { written: 1 }], cause)
    t.match(JSON.parse(stderr), { error: `n0: ${cause}`, settled: false })
  }
  const { cli } = await agentWith(t, [{ ...LATE, reload: 'manual' }])
  t.match(await cli('rules check'), { code: 1, stderr: 'rules.reload is "manual"' })
})

t.test('where rules are only stored, a change succeeds with a warning', async t => {
  const stored = { ...LATE, reload: 'manual', isExpected: false, state: 'stored' } as const
  for (const report of [NO_NGINX, stored, { ...NO_COMPILER, isExpected: false }]) {
    const { cli } = await agentWith(t, [report])
    t.match(await cli('deny add 192.0.2.1'), { code: 0, stderr: 'warning: stored, but' })
    t.match(await cli('rules check'), { code: 1 })
  }
})

t.test('status shows the rules of a gateway, and nothing if there are none', async t => {
  const statusWith = async (rules: GatewayReport | undefined): Promise<string> => {
    const me = { id: 'n0', role: 'voter' }
    const status = { me, leader: me, members: [me], role: 'leader', version: '1', rules }
    const { name } = await speaker(t, (_, answer) => answer(200, JSON.stringify(status)))
    return (await run(['-e', name, 'status'])).stdout.split('\n\n')[2] ?? ''
  }
  t.strictSame(
    (
      await statusWith({
        ...LATE,
        ...statusFields([
          condition('reload-pending', 'soon'),
          condition('build-failed', 'disk full'),
        ]),
      })
    ).split('\n'),
    [
      'gateway  rules     newest  active  compiled  reload',
      'n0       changing  7       5       5         auto',
      'n0: nginx is not reloaded yet: soon',
      'n0: no shared memory: changes need a reload, limits count for each gateway, and hits are not counted',
      '',
    ],
  )
  t.equal(await statusWith({ ...NO_COMPILER, state: 'none' }), '')
  t.equal(await statusWith(undefined), '', 'no report')
})
