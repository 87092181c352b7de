// tier: rest

/** Which failures of backends may refuse a change. Those that only some gateways see, and those of sockets, may not. */
import t from 'tap'
import { findFailingBackends, type Prober } from '../../../src/sites/pools/guards.ts'
import type { Pool } from '../../../src/sites/pools/schema.ts'

const OLD = '10.0.0.1:80'
const WORKING = '10.0.0.2:80'
const DEAD = '10.0.0.3:80'
const DEAD_SOCKET = 'unix:/run/next.sock'
const DEAD_PORT = '127.0.0.1:3000'
const PARTLY_DEAD_PORT = '127.0.0.1:3001'

const prober: Prober = {
  probe: async servers =>
    servers.map(address => ({
      address,
      passed: address === OLD || address === WORKING,
      detail: '',
      isPartial: address === PARTLY_DEAD_PORT,
    })),
}

function poolOf(addresses: readonly string[]): Pool {
  return { servers: addresses.map(address => ({ address, weight: 1, state: 'up' })) } as Pool
}

const CHANGES: readonly [kept: string[], added: string[], reason: string | undefined][] = [
  [[], [WORKING], undefined],
  [[], [DEAD], 'BACKENDS_DOWN'],
  [[], [DEAD_PORT], 'BACKENDS_DOWN'],
  [[], [DEAD_SOCKET], 'LOCAL_BACKENDS_DOWN'],
  [[], [PARTLY_DEAD_PORT], 'LOCAL_BACKENDS_DOWN'],
  [[], [WORKING, DEAD_SOCKET], 'LOCAL_BACKENDS_DOWN'],
  [[], [DEAD, DEAD_SOCKET], 'SOME_BACKENDS_DOWN'],
  [[DEAD_SOCKET], [DEAD], 'SOME_BACKENDS_DOWN'],
  [[DEAD], [], 'REMAINING_BACKENDS_DOWN'],
  [[DEAD, DEAD_SOCKET], [], 'REMAINING_LOCAL_BACKENDS_DOWN'],
  [[PARTLY_DEAD_PORT], [], 'REMAINING_LOCAL_BACKENDS_DOWN'],
]

t.test('the reason when a working backend leaves', async t => {
  for (const [kept, added, reason] of CHANGES) {
    const change = { before: poolOf([OLD, ...kept]), after: poolOf([...kept, ...added]) }
    const failing = await findFailingBackends(prober, change)
    t.equal(failing?.reason, reason, `[${kept}] stay, [${added}] come`)
  }
})
