import t from 'tap'
import { applyBatch } from '../../src/memory-reads/batch.ts'
import kv from '../../src/memory-reads/raft-kv.ts'
import { CACHE_FORMAT, WATERMARK_KEY } from '../../src/memory-reads/shared-dict.ts'
import { MapDict } from '../map-dict.ts'

/** Sets the global `ngx` to an nginx with this zone; undefined: rendered without edge reads. */
function nginxWith(dict: MapDict | undefined): void {
  const shared = dict === undefined ? {} : { raft_kv: dict }
  Object.assign(globalThis, { ngx: { shared } })
}

const common = {
  format: CACHE_FORMAT,
  epoch: 'e',
  node: 'n',
  copy: 'c',
  more: false,
  open: null,
} as const

function filled(knownAt: number, only: readonly string[] = []): MapDict {
  const dict = new MapDict()
  const ops = [
    ['a', 'u3,1\none'],
    ['b%2F%C3%A9', 'u\n{"x":1}'],
    ['binary', 'b\n/w=='],
  ]
  const at = { from: 7, to: 7, knownAt, only }
  applyBatch(dict, { ...common, ...at, kind: 'reset', part: 0, ops: [] }, () => 0)
  applyBatch(dict, { ...common, ...at, kind: 'last', part: 1, ops }, () => 0)
  return dict
}

t.test('scripts read values by key', async t => {
  nginxWith(filled(Date.now() - 500))
  t.equal(kv.get('a'), 'one')
  t.equal(kv.get('b/é'), '{"x":1}')
  t.strictSame(kv.json('b/é'), { x: 1 })
  t.equal(kv.json('a'), undefined, 'not JSON')
  t.equal(kv.get('binary'), undefined, 'not text')
  t.equal(kv.get('nothing'), undefined)
  t.equal(kv.get('\ud800'), undefined, 'a lone surrogate has no UTF-8 form')
  t.equal(kv.index(), 7)
  t.ok(kv.ageMs() >= 500 && kv.ageMs() < 60_000)
})

t.test('scripts read nothing while there is no complete copy', async t => {
  const begun = filled(Date.now())
  const reset = { kind: 'reset', from: 9, to: 9, knownAt: 0, part: 0, only: [], ops: [] } as const
  applyBatch(begun, { ...common, ...reset }, () => 0)
  applyBatch(begun, { ...common, ...reset, kind: 'fill', part: 1, ops: [['a', 'u\ntwo']] }, () => 0)
  t.equal(begun.get('ka'), 'u\ntwo')
  const other = filled(Date.now())
  other.set(WATERMARK_KEY, '{"format":0,"whole":true,"index":7}')
  for (const dict of [begun, other, new MapDict(), undefined]) {
    nginxWith(dict)
    t.equal(kv.get('a'), undefined)
    t.equal(kv.index(), 0)
    t.equal(kv.ageMs(), Number.POSITIVE_INFINITY)
  }
})

t.test('an unknown age is reported as Infinity', async t => {
  nginxWith(filled(0))
  t.equal(kv.ageMs(), Number.POSITIVE_INFINITY)
  t.equal(kv.get('a'), 'one', 'the value is still available')
  nginxWith(filled(Date.now() + 60_000))
  t.equal(kv.ageMs(), Number.POSITIVE_INFINITY, 'the clock was set back')
})

t.test('keys outside the cached prefixes are undefined', async t => {
  nginxWith(filled(Date.now(), ['b%2F']))
  t.equal(kv.get('a'), undefined)
  t.equal(kv.get('b/é'), '{"x":1}')
})
