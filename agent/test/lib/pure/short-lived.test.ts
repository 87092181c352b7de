import t from 'tap'
import { ShortLived } from '../../../src/lib/pure/short-lived.ts'

t.test('values stay in the order of their rising ids, also beyond 32 bits', async t => {
  const ids = [0, 1, 5_000, 2 ** 32 - 2, 2 ** 32, 2 ** 40]
  const table = new ShortLived<string>()
  for (const id of ids) table.set(id, String(id))
  for (const [at, id] of ids.entries()) {
    t.strictSame(table.values(), ids.slice(at).map(String))
    t.strictSame([table.has(id), table.get(id)], [true, String(id)])
    table.delete(id)
    t.strictSame([table.has(id), table.get(id)], [false, undefined])
  }
})
