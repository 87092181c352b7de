import t from 'tap'
import { NameLists } from '../../../src/sites/certificates/name-lists.ts'

t.test('a key that anybody may write orders no certificate and ends no renewal', async t => {
  const row = { modifyIndex: 7, value: Buffer.from('intruder.example') }
  const store = { row: async () => row }
  const settings = { directory: 'https://ca.example' }
  const wanted = { names: ['shop.example'], settings, list: 'names' }
  const state = {
    lists: new Map([['names', { key: 'names', settings }]]),
    certificates: new Map([['shop.example', { name: 'shop.example', wanted, issued: null }]]),
  }
  let isOpen = true
  const lists = new NameLists(store, { isOpen: () => isOpen })
  for (const changes of [0, 2, 0]) {
    isOpen = changes === 0
    await lists.refresh(state)
    t.equal(lists.changes(state).length, changes)
    t.equal(
      /no certificates are ordered/.test(lists.faultsOf('names', state).join()),
      changes === 0,
    )
  }
})
