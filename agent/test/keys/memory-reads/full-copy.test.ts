import t from 'tap'
import { fullCopyBatches } from '../../../src/keys/memory-reads/batch.ts'
import { Store } from './remembering-store.ts'

t.test('a copy of some prefixes does not read the other keys', async t => {
  const store = new Store()
  const others = ['a', 'n', 'z'].flatMap(start => [...Array(100).keys()].map(at => start + at))
  store.write([...others, 'm', 'm/', 'm/1', 'm/2', 'm0', 'x1', '\0token'], false)
  const pages = t.capture(store, 'rowsAfter', store.rowsAfter)
  const keys: string[] = []
  for await (const { ops = [] } of fullCopyBatches(store, ['x', 'm%2F', 'q', '%00'], {
    id: 'c',
    knownAt: () => 0,
  }))
    keys.push(...ops.map(([key]) => key))
  t.strictSame(keys, ['x1', 'm%2F', 'm%2F1', 'm%2F2'])
  t.equal(pages().length, 6)
})
