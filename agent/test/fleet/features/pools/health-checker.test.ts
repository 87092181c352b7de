/** When the rounds of pools are due. */
import t from 'tap'
import { RuleBook } from '../../../../src/fleet/changes/rule-book.ts'
import { ProbeScheduler } from '../../../../src/fleet/features/pools/checks/scheduler.ts'
import { startHealthChecks } from '../../../../src/fleet/features/pools/health-checker.ts'
import type { RuleChange } from '../../../../src/fleet/model/rules/api-types.ts'
import { RULE_KINDS } from '../../../../src/main/rule-kinds.ts'
import { SimulatedNode } from '../../../store/http/simulated-node.ts'
import { ManualClock } from '../../../store/node/manual-clock.ts'

const logger = { info() {}, warn() {}, error() {} }
const zones = { ask: async () => {}, smallest: () => ({ gateway: '', capacity: 2 ** 27, free: 0 }) }
const STEP_MS = 50

function pool(id: string, intervalMs: number, address = '192.0.2.1:80'): RuleChange {
  return { kind: 'pool', id, rule: { servers: [{ address }], check: { path: 'tcp', intervalMs } } }
}

t.test(
  'a pool is checked at its interval, at once after a change, and until it is removed',
  async t => {
    const node = new SimulatedNode()
    const clock = new ManualClock()
    const feed = node.machine.changes
    const book = new RuleBook({ kinds: RULE_KINDS, node, feed, zones, clock, logger })
    const checked: string[] = []
    // As for a group that does not answer, so that no verdict is written.
    const run = async (name: string): Promise<null> => {
      checked.push(name)
      return null
    }
    const checkedAfter = async (changes: readonly RuleChange[], ms: number): Promise<string[]> => {
      if (changes.length > 0) t.equal((await book.write(changes)).kind, 'changed')
      for (let left = ms; left > 0; left -= STEP_MS) {
        clock.advance(STEP_MS)
        for (let turn = 0; turn < 20; turn++) await new Promise(setImmediate)
      }
      return checked.splice(0).sort()
    }
    const scheduler = new ProbeScheduler(clock)
    t.teardown(startHealthChecks({ book, rounds: { run }, scheduler, node, clock, logger }))

    t.strictSame(await checkedAfter([pool('a', 5_000), pool('b', 20_000)], 1_000), ['a', 'b'])
    // By then, each pool has its place in its interval.
    await checkedAfter([], 20_000)
    t.strictSame(await checkedAfter([], 20_000), ['a', 'a', 'a', 'a', 'b'])
    t.strictSame(await checkedAfter([pool('b', 60_000, '192.0.2.2:80')], 200), ['b'])
    t.strictSame(await checkedAfter([pool('c', 60_000)], 200), ['c'])
    t.notOk((await checkedAfter([{ kind: 'pool', id: 'a', rule: null }], 10_000)).includes('a'))
  },
)
