import t from 'tap'
import type { CacheSource } from '../../../src/keys/memory-reads/source.ts'
import { withoutPrefix } from '../../../src/keys/memory-reads/source.ts'
import type { KeyedRow } from '../../../src/store/api/kv/row.ts'

const bytes = (text: string) => Buffer.from(text)
const row = (key: string) => ({ key: bytes(key) }) as unknown as KeyedRow
const change = (key: string) => ({ key: bytes(key), value: null, row: null })

/** Returns two keys per page. */
function sourceOf(keys: readonly string[]): CacheSource {
  return {
    feedStart: () => 0,
    lastApplied: () => 9,
    changesAfter: after => (after < 0 ? null : [{ index: 9, changes: keys.map(change) }]),
    onApplied: () => () => {},
    rowsAfter: async after => {
      const from = after === null ? 0 : keys.indexOf(Buffer.from(after).toString()) + 1
      return keys.slice(from, from + 2).map(row)
    },
    stalenessMs: () => 0,
    row: async () => null,
    deletions: () => 0,
    isTrusted: () => true,
    publicAccess: () => ({ version: 0, open: null }),
  }
}

t.test('keys with the excluded prefix are in neither the pages nor the changes', async t => {
  const keys = ['a', 'nginx', 'nginx/1', 'nginx/2', 'nginx/3', 'nginx/4', 'z']
  const source = withoutPrefix(sourceOf(keys), bytes('nginx/'))
  const copied: string[] = []
  for (let after: Uint8Array | null = null; ;) {
    const rows = await source.rowsAfter(after)
    if (rows.length === 0) break
    copied.push(...rows.map(({ key }) => Buffer.from(key).toString()))
    after = rows.at(-1)?.key ?? null
  }
  t.strictSame(
    copied,
    ['a', 'nginx', 'z'],
    'a page on which every key is hidden does not end the copy',
  )
  const changed = source.changesAfter(0)?.flatMap(({ changes }) => changes) ?? []
  t.strictSame(
    changed.map(({ key }) => Buffer.from(key).toString()),
    ['a', 'nginx', 'z'],
  )
  t.equal(source.changesAfter(-1), null, 'missing changes are still reported as missing')
})
