// tier: rest

/** The zone of buckets under floods. On real nginx: evasion.process.ts. */
import t from 'tap'
import type { CompiledLimit } from '../../../agent/src/types/njs-types.ts'
import { charge, RESERVE_BYTES } from '../../src/limits/bucket.ts'
import chargeReserve from '../../src/limits/handlers/limit-room.ts'
import chargeOnlyLimit from '../../src/limits/only-limit.ts'

/** As in njs before 0.8.5, items do not expire. */
class Zone extends Map<string, number> {
  readonly capacity = RESERVE_BYTES + 1_000 * 256
  freeSpace = (): number => this.capacity - 256 * this.size
  add = (key: string, value: number): boolean => !this.has(key) && this.set(key, value) === this
  incr(key: string, delta: number, initial: number): number {
    return this.set(key, (this.get(key) ?? initial) + delta).get(key) as number
  }
}

function start() {
  const zone = new Zone()
  const usage = new Zone()
  const keys = () => [...Map.prototype.keys.call(zone)]
  const shared = { raft_limits: Object.assign(zone, { keys }), raft_limit_usage: usage }
  Object.assign(globalThis, { ngx: { shared }, njs: { version_number: 0x802 } })
  const passes = (id: string, visitor: number, network: number, now = 0): boolean => {
    const limit: CompiledLimit = [60_000, 60_000, id, 'key', 0, false, false, id, 1, 60]
    const address = Buffer.of(10, network >> 8, network & 255, 1)
    const r = { rawVariables: { binary_remote_addr: address } } as unknown as NginxHTTPRequest
    const check = { limit, key: id + visitor, debtMs: 0 }
    const debt = charge(zone, check.key, limit, now)
    return (debt === Infinity ? chargeReserve(r, zone, check, now) : debt) <= limit[1]
  }
  return { zone, usage, passes }
}

t.test('a flood from many networks lifts nothing, and leaves room for other limits', async t => {
  const { zone, passes } = start()
  t.ok(passes('api', -1, 0))
  for (let at = 0; at < 30_000; at++) passes('api', at, at)
  t.ok(zone.freeSpace() > RESERVE_BYTES / 2)
  t.notOk(passes('api', -1, 0), 'a spent key stays so')
  t.strictSame([passes('login', 1, 0), passes('login', 1, 0)], [true, false])
})

t.test('floods against all limits never fill the zone, and their places come back', async t => {
  const { zone, passes } = start()
  for (let at = 0; at < 25_000; at++) passes(`limit${at}-`, at, at >> 4)
  t.ok(zone.freeSpace() > 0)
  t.notOk(passes('login', 1, 0), 'a visitor who cannot be counted is refused')
  t.ok(passes('login', 1, 0, 61_000))
  t.ok(zone.size < 10)
})

t.test('the only limit charges as the others do', async t => {
  const { zone, usage } = start()
  const other = new Zone()
  let now = 0
  t.capture(Date, 'now', () => now)
  const variables = {
    raft_bucket: `${'p'.repeat(16)}192.0.2.1`,
    raft_rate: `${100.5 * 2 ** 31 + 3}`,
  }
  const passes = () => chargeOnlyLimit({ variables } as unknown as NginxHTTPRequest) === ''
  const results = [0, 0, 0, 0, 100, 1, 0, 900, 50, 0, 0].map(ms => {
    now += ms
    return [passes(), charge(other, variables.raft_bucket, [100.5, 301.5], now) <= 301.5]
  })
  t.strictSame(
    results.map(pair => pair[0]),
    results.map(pair => pair[1]),
  )
  t.strictSame([...zone], [...other])
  t.strictSame([...usage.values()], [7 * 100.5])
  zone.clear()
  zone.freeSpace = () => RESERVE_BYTES
  t.notOk(passes(), 'it leaves the reserve to the whole step')
})
