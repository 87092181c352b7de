import t from 'tap'
import { attachment } from '../../../src/lib/pure/attachment.ts'

t.test('only its attachment finds a value, and only on the object itself', async t => {
  const first = attachment()
  const second = attachment()
  const owner = { name: 'ann' }
  first.set(owner, 1)
  t.strictSame([first.get(owner), second.get(owner)], [1, undefined])
  second.set(owner, 2)
  t.strictSame([first.get(owner), second.get(owner)], [1, 2])
  t.strictSame(Reflect.ownKeys(owner), ['name'])
  t.equal(Object.getPrototypeOf(owner), Object.prototype)
  for (const other of [{ ...owner }, Object.create(owner), null, undefined, 'ann', 7])
    t.equal(first.get(other), undefined)
})
