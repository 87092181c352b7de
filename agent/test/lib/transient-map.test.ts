import t from 'tap'
import { TransientMap } from '../../src/lib/transient-map.ts'

t.test('entries and their order survive each move to a new map', async t => {
  const maps = [new TransientMap<number, number>(), new Map<number, number>()] as const
  for (const map of maps) {
    for (let key = 0; key < 20_000; key++) {
      map.set(key, -key)
      if (key % 7 !== 0) map.delete(key - 50)
    }
  }
  const [found, expected] = maps.map(map => JSON.stringify([map.size, map.get(6), ...map]))
  t.equal(found, expected)
})
