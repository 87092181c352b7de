// tier: rest

import t from 'tap'
import type { RuleView } from '../../../src/sites/model/rules/kind.ts'
import { poolCompiler, poolRows } from '../../../src/sites/pools/rows.ts'
import {
  type Canary,
  canarySchema,
  type Health,
  type Pool,
  poolSchema,
} from '../../../src/sites/pools/schema.ts'

t.test('only changed pools get new rows, and the result is that of all', async t => {
  const address = '127.0.0.1:1'
  const parts = {
    health: new Map<string, Health>(),
    canaries: new Map<string, Canary>(),
    registered: new Map(),
  }
  const pools = new Map<string, Pool>()
  const rows = new Map<string, string>()
  const compiler = poolCompiler(() => parts)
  const put = (name: string, fields: object = {}): void => {
    const pool = poolSchema.parse({ servers: [{ address }], check: { path: 'tcp' }, ...fields })
    pools.set(name, pool)
    compiler.update(name, pool)
  }
  const changedRows = (): string[] => {
    const changes = [...compiler.compile({} as RuleView)]
    for (const [name, text] of changes) {
      if (text === null) rows.delete(name)
      else rows.set(name, text)
    }
    t.same(Object.fromEntries(rows), Object.fromEntries(poolRows(pools, parts)))
    return changes.map(([name]) => name)
  }
  for (let at = 0; at < 100; at++) put(`p${at}`)
  t.equal(changedRows().length, 100)
  const verdict = { healthy: false, since: new Date(0).toISOString(), detail: 'refused' }
  parts.health.set('p7', { checker: 'node0', servers: { [address]: verdict }, names: {} })
  t.same(changedRows(), ['pool p7'])
  put('p1', { balance: 'least-conn' })
  parts.canaries.set('p1', canarySchema.parse({ to: 'p2', percent: 5 }))
  t.same(changedRows(), ['pool p1', 'pool p2'])
  parts.canaries.clear()
  t.same(changedRows(), ['pool p1', 'pool p2'], "the canary's pool has its own balance again")
  pools.delete('p3')
  compiler.update('p3', null)
  t.same(changedRows(), ['pool p3'])
  t.same(changedRows(), [])
})
