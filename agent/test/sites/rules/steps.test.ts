// tier: rest

/** What the build derives from the kinds of rules. */
import t from 'tap'
import { z } from 'zod'
import { bulkKindsOf, rulesEntry, stepsOf } from '../../../../scripts/lib/rule-script.ts'
import { RULE_KINDS } from '../../../src/main/rule-kinds.ts'
import type { RuleKind } from '../../../src/sites/model/rules/kind.ts'
import { MAINTENANCE } from '../../../src/sites/rules/kinds/maintenance.ts'

t.test('the released steps keep their order, variables and statuses', async t => {
  t.strictSame(
    stepsOf(RULE_KINDS).map(({ kind, variable, statuses }) => `${kind} ${variable} ${statuses}`),
    [
      'header raft_do_header ',
      'deny raft_do_deny 403',
      'maintenance raft_do_close 503',
      'limit raft_do_limit 429',
      'redirect raft_do_move 301,302,303,307,308',
    ],
  )
  t.strictSame(Object.fromEntries(bulkKindsOf(RULE_KINDS)), {
    allow: 0.05,
    deny: 0.05,
    header: 0.1,
    redirect: 0.1,
  })
})

t.test('the build names the mistake in a new kind', async t => {
  const step = { order: 25, statuses: [401] }
  const mistakes: [Partial<RuleKind>, RegExp][] = [
    [{ name: 'log-in' }, /lower-case letters/],
    [{ name: 'base' }, /a snippet or a function/],
    [{ name: 'pools' }, /begins with "pool"/],
    [{ name: 'captcha' }, /set step.variable.*not raft_do_captcha/],
    [{ schema: z.strictObject({}) }, /add .meta/],
    [{ step: { ...step, order: 20 } }, /the same step.order/],
    [{ step: { ...step, variable: 'raft_do_deny' } }, /the same step.order or step.variable/],
    [{ step: { ...step, statuses: [41] } }, /the status 41/],
    [{ name: 'absent' }, /no njs\/src\/\*\/handlers\/absent.ts/],
  ]
  for (const [fields, cause] of mistakes) {
    const kind = { ...MAINTENANCE, name: 'toy', step, ...fields }
    t.throws(() => rulesEntry(stepsOf([...RULE_KINDS, kind])), cause)
  }
})
