/** Which queries of a request the leader must run again (rule G6), and what a voter sends along with a command. */
import t from 'tap'
import { OwnBatches, UnconfirmedQueries } from '../../src/machines/process/freshness.ts'
import { decodeAuth, encodeAuth } from '../../src/machines/process/sent-commands/messages.ts'
import { RememberedRoutes } from '../../src/machines/process/sent-commands/remembered-routes.ts'

const seen = (sequence, fields = {}) => ({
  bytes: Uint8Array.of(1),
  result: Uint8Array.of(2),
  sequence,
  isEarly: true,
  barrier: null,
  ...fields,
})

/** @param stored the batches that this process has stored */
function queriesOf(list, stored = [], hasResponded = false) {
  const own = new OwnBatches()
  const queries = new UnconfirmedQueries(own, () => hasResponded)
  for (const query of list) queries.add(query)
  for (const sequence of stored) own.noteStored(sequence - 1)
  return queries
}

t.test('a query runs again only if it may have missed an acknowledged write', async t => {
  const many = (...sequences) => sequences.flatMap(sequence => Array(200).fill(seen(sequence)))
  // The name, the queries, the last batch if this node leads, and how many must run again.
  for (const [name, queries, head, due] of [
    ['it has seen the last batch', queriesOf([seen(5)]), 5, 0],
    ['another leader has stored one more', queriesOf([seen(5)]), 6, 1],
    ['this process has stored all further ones', queriesOf([seen(5)], [6, 7]), 7, 0],
    ['only the last of them', queriesOf([seen(5)], [7]), 7, 1],
    ['on a follower', queriesOf([seen(5)]), null, 1],
    ['on a former leader that has stored the next batch', queriesOf([seen(5)], [6]), null, 0],
    ['that has only stored the one before', queriesOf([seen(5)], [5]), null, 1],
    [
      'a later barrier has found nothing newer',
      queriesOf([seen(5, { barrier: { sequence: 5 } })]),
      null,
      0,
    ],
    ['it has found a newer batch', queriesOf([seen(5, { barrier: { sequence: 6 } })]), null, 1],
    ['no leader has answered it', queriesOf([seen(5, { barrier: { sequence: null } })]), null, 1],
    [
      'the response has begun',
      queriesOf([seen(5), seen(5, { isEarly: false })], [], true),
      null,
      1,
    ],
    ['too many for a follower', queriesOf(many(5, 5)), null, null],
    ['not for a leader', queriesOf(many(5, 5)), 5, 0],
    ['nor once it has stored a later batch', queriesOf(many(5, 6), [6, 7]), null, 0],
    ['but if one of them is newer than that', queriesOf(many(5, 5, 7), [6]), null, null],
  ])
    t.equal(queries.due(head)?.length ?? null, due, name)
})

t.test('a query with the same result is current from then on', async t => {
  const again = byte => async () => ({ result: Uint8Array.of(byte), sequence: 6 })
  const queries = queriesOf([seen(5)])
  t.strictSame([await queries.check(6, again(3)), queries.areCurrent(6)], [false, false])
  t.strictSame([await queries.check(6, again(2)), queries.areCurrent(6)], [true, true])
  t.equal(queries.check(6, again(3)), null)
})

t.test('only plain data go along as caller.auth', async t => {
  const roles = ['admin']
  const { auth: copy } = decodeAuth(encodeAuth({ roles, same: roles }))
  t.equal(copy.roles, copy.same)
  for (const auth of [
    null,
    undefined,
    'ann',
    { id: 1n, role: undefined, since: new Date(0), scopes: new Set(['a']) },
  ])
    t.strictSame(decodeAuth(encodeAuth(auth)).auth, auth)
  for (const auth of [
    new URLSearchParams(),
    { may: () => true },
    new (class User {})(),
    'a'.repeat(70_000),
  ])
    t.equal(encodeAuth(auth), null)
  const rights = new Proxy({}, { get: (_, name) => name === 'mayEdit' || undefined })
  t.equal(encodeAuth({ rights }), null, 'the copy of a Proxy would lack what its handler makes')
})

t.test('routes that are over push out no running route', async t => {
  const routes = new RememberedRoutes()
  for (const id of ['a p 0', 'b p 0']) routes.set(id, { commands: 1 })
  routes.noteOver('b ')
  t.ok(routes.get('b p 0'), 'a route may call a command even then')
  for (let request = 1; request <= 10_100; request++) {
    routes.set(`a p ${request}`, { commands: 1 })
    routes.noteOver(`a p ${request}`)
  }
  t.strictSame(
    ['a p 0', 'b p 0', 'a p 1'].map(id => routes.get(id) !== undefined),
    [true, false, false],
  )
})

t.test('a query passes if the batch that has changed it turns out to be its own', async t => {
  const own = new OwnBatches()
  const queries = new UnconfirmedQueries(own, () => false)
  const bytes = Uint8Array.of(1)
  queries.add({ bytes, result: 'before', sequence: 5, isEarly: true, barrier: null })
  const isFresh = await queries.check(6, async () => {
    own.noteStored(5)
    return { result: 'after', sequence: 6 }
  })
  t.equal(isFresh, true)
  t.ok(queries.areCurrent(6))
})
