// tier: rest

/** Records in the form in which 1.2.0 stored them: the outline of a change names pools, and only the objects name their site. */
import { deflateRawSync } from 'node:zlib'
import t from 'tap'
import { ENTRIES, type Entry, HEAD, PARTS } from '../../../src/platform/history/storage.ts'
import { commit } from '../../../src/platform/records.ts'
import { listChanges, listQuery } from '../../../src/sites/undo/listing.ts'
import { History } from '../../../src/sites/undo/reader.ts'
import type { Visibility } from '../../../src/sites/undo/visibility.ts'
import { SimulatedNode } from '../../server/http/simulated-node.ts'

const SEES_ALL: Visibility = { ofKind: () => 'all', sees: () => true }

function poolWith(address: string): object {
  return { servers: [{ address, weight: 1, state: 'up' }], site: 'shop.example' }
}

/** @param pools the outline names only the first ten */
function entryOf(number: number, summary: string, pools: readonly string[]): Entry {
  return {
    change: {
      number,
      time: '2026-12-24T14:05:00.000Z',
      author: { kind: 'user', name: 'root', host: 'gw1' },
      summary,
      counts: [{ kind: 'pool', added: 0, changed: pools.length, removed: 0 }],
      objects: pools.slice(0, 10).map(id => ({ kind: 'pool', id, verb: 'changed' })),
    },
    parts: { id: `part${number}`, count: 1 },
    bytes: 500,
  }
}

function partOf(pools: readonly string[]): Buffer {
  const objects = pools.map(id =>
    id.startsWith('shop.example')
      ? { kind: 'pool', id, before: poolWith('10.0.0.8:80'), after: poolWith('10.0.0.9:80') }
      : { kind: 'pool', id, before: { servers: [] }, after: { servers: [], off: true } },
  )
  return deflateRawSync(JSON.stringify(objects))
}

t.test('the log of a site has the changes of its pools that 1.2.0 recorded', async t => {
  const others = Array.from({ length: 10 }, (_, at) => `other-${at}`)
  const recorded: [summary: string, pools: string[]][] = [
    ['changed pool shop.example', ['shop.example']],
    ['changed pool other-0', ['other-0']],
    ['pool: 11 changed', [...others, 'shop.example_api']],
    ['a summary of its own', ['shop.example_api']],
  ]
  const node = new SimulatedNode()
  for (const [at, [summary, pools]] of recorded.entries()) {
    const entry = entryOf(at + 1, summary, pools)
    await commit(node, [
      ENTRIES.set(`people/${at}`, entry),
      PARTS.set(`${entry.parts.id}/0`, partOf(pools)),
    ])
  }
  const people = { first: 0, next: 4, bytes: 2_000 }
  const programs = { first: 0, next: 0, bytes: 0 }
  await commit(node, [HEAD.set('', { last: 4, timeMs: 0, people, programs })])

  const query = listQuery.parse({ kind: 'site', id: 'shop.example' })
  const { changes } = await listChanges(await History.of(node), query, SEES_ALL, () => true)
  t.strictSame(
    changes.map(({ number, summary }) => `${number} ${summary}`),
    [
      '4 a summary of its own',
      '3 pool: 11 changed',
      '1 changed site shop.example (pool shop.example)',
    ],
  )
})
