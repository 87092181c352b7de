// tier: rest

import t from 'tap'
import { asLogIndex } from '../../../src/raft/types.ts'
import { CHUNK_BYTES_MAX } from '../../../src/store/peers/transport.ts'
import { contentOf } from '../log/snapshot-parts.ts'
import { DIRECTORY, follower, leader, Pair, peerAt } from './snapshot-pair.ts'

const sent = (ok: boolean) => ({ kind: 'snapshot-sent', to: follower, ok })

t.test('sends a complete snapshot, and then the core’s message', async t => {
  const pair = await new Pair().open()
  pair.send()
  await pair.until(() => pair.posted.length > 0, 'sent')
  t.same(pair.posted, [sent(true)])
  const header = pair.from.store.newest()?.header
  if (header === undefined) throw new Error('nothing stored')
  t.match(pair.messages, [
    { kind: 'install-snapshot', from: leader, to: follower, term: 5, header },
  ])
  const file = pair.receiver.receivedFile(header)
  t.equal(Buffer.compare(pair.to.disk.bytes(file ?? ''), contentOf(7, 1_000_000)), 0)
  t.equal(
    pair.receiver.receivedFile({ ...header, bytes: 5 }),
    null,
    'another header does not match',
  )
  t.equal(pair.carried, 1_000_000)
  t.match(pair.from.counters, { built: 1, sent: 1, failed: 0, bytesSent: 1_000_000 })
  t.match(pair.to.counters, { received: 1, failed: 0, bytesReceived: 1_000_000 })
  const begun = ['snapshot:begun', 'snapshot:written', 'snapshot:stored'] as const
  t.same(pair.from.reached, [...begun, ...pair.chunks.map(() => 'chunk:sent')])
  const pieces = Math.ceil(1_000_000 / CHUNK_BYTES_MAX)
  t.same(pair.to.reached, [...Array(pieces).fill('chunk:received'), 'transfer:whole'])
  t.equal(pair.released, 1)
  await pair.receiver.installed()
  t.equal(pair.receiver.receivedFile(header), null)
  t.same(await pair.to.disk.list(DIRECTORY), [])
})

t.test(
  'sends a stored snapshot again if it is new enough, and builds another one otherwise',
  async t => {
    const pair = await new Pair().open()
    for (const [atLeast, built] of [
      [1, 1],
      [7, 1],
      [8, 2],
    ] as const) {
      if (atLeast === 8) pair.applied = 9
      pair.posted.length = 0
      pair.send(atLeast)
      await pair.until(() => pair.posted.length > 0, 'sent')
      t.same(pair.posted, [sent(true)])
      t.equal(pair.from.counters.built, built)
    }
  },
)

t.test('continues after a broken connection with what the follower has not received', async t => {
  const pair = await new Pair().open()
  pair.bytes = 20 * CHUNK_BYTES_MAX
  const { link } = pair
  let broken = 0
  pair.link = async chunk => {
    const lost = chunk.offset === 10 * CHUNK_BYTES_MAX && broken < 5
    if (!lost) return link(chunk)
    broken++
    // Once the chunk arrives, and only its answer is lost.
    if (broken === 3) await link(chunk)
    throw new Error('the connection broke')
  }
  pair.send()
  await pair.until(() => pair.posted.length > 0, 'sent')
  t.same(pair.posted, [sent(true)])
  t.equal(pair.carried <= pair.bytes + CHUNK_BYTES_MAX, true, `${pair.carried} of ${pair.bytes}`)
})

t.test('continues a failed transfer in a later one', async t => {
  const pair = await new Pair().open()
  pair.bytes = 20 * CHUNK_BYTES_MAX
  const { link } = pair
  let away = false
  pair.link = chunk => {
    away ||= chunk.offset >= 15 * CHUNK_BYTES_MAX
    return away ? Promise.reject(new Error('not connected')) : link(chunk)
  }
  pair.send()
  await pair.until(() => pair.posted.length > 0, 'the transfer has failed')
  t.same(pair.posted, [sent(false)])
  t.match(
    pair.from.logger.lines.at(-1),
    /snapshot not sent, so that node stays behind until a later attempt succeeds: not connected/,
  )
  const before = pair.carried
  pair.link = link
  pair.send()
  await pair.until(() => pair.posted.length > 1, 'sent')
  t.same(pair.posted, [sent(false), sent(true)])
  t.equal(pair.carried - before <= 6 * CHUNK_BYTES_MAX, true)
  t.equal(pair.from.counters.built, 1)
})

t.test(
  "a transfer ends with the leader's term, and when the follower is removed or has caught up",
  async t => {
    const ends = [
      (pair: Pair) => {
        pair.from.state.term = 6
      },
      (pair: Pair) => {
        pair.from.state.role = { kind: 'follower', progress: new Map() }
      },
      (pair: Pair) => void pair.from.state.role.progress.clear(),
      // The follower has caught up from the log.
      (pair: Pair) => void pair.from.state.role.progress.set(follower, peerAt(7)),
    ]
    for (const end of ends) {
      const pair = await new Pair().open()
      const { link } = pair
      pair.link = chunk => {
        if (chunk.offset > 0) end(pair)
        return link(chunk)
      }
      pair.send()
      await pair.until(() => pair.posted.length > 0, 'the transfer has ended')
      t.same(pair.posted, [sent(false)])
      t.same(pair.messages, [], 'no message from an old term')
      t.equal(pair.chunks.length, 3)
      t.match(pair.from.logger.lines.at(-1), /no longer needs a snapshot from this node/)
      t.equal(pair.sender.lowestPosition(), null)
    }
  },
)

t.test(
  'rqlite#2687 a follower that has stopped reading does not delay the stop of the node',
  async t => {
    const pair = await new Pair().open()
    pair.link = () => new Promise(() => {})
    pair.send()
    await pair.until(() => pair.chunks.length > 0, 'running')
    t.equal(pair.sender.lowestPosition(), 7)
    await pair.sender.stop()
    t.same(pair.posted, [])
    pair.send()
    t.equal(pair.chunks.length, 1, 'nothing new begins')
    t.equal(pair.clock.pending, 0, 'no timer is left')
  },
)

t.test('a stop aborts a running build', async t => {
  const pair = await new Pair().open()
  let fail = (_error: Error) => {}
  pair.writeTo = () =>
    new Promise((_resolve, reject) => {
      fail = reject
    })
  pair.send()
  await pair.until(() => pair.from.reached.includes('snapshot:begun'), 'the build has begun')
  t.equal(pair.sender.lowestPosition(), 7, 'the log after the snapshot is kept')
  const stopped = pair.sender.stop()
  t.equal(pair.released, 1, 'the view is released')
  fail(new Error('copy: given up'))
  await stopped
  t.same([pair.posted, await pair.from.disk.list(DIRECTORY)], [[], []])
})

t.test('aborts a build when the disk is nearly full', async t => {
  const pair = await new Pair().open()
  let fail = (_error: Error) => {}
  pair.writeTo = async (disk, file) => {
    await (await disk.open(file, 'create')).write(new Uint8Array(100), 0)
    pair.from.room = -1
    await new Promise((_resolve, reject) => {
      fail = reject
    })
  }
  pair.send()
  await pair.until(() => pair.released > 0, 'the view is released')
  fail(new Error('copy: given up'))
  await pair.until(() => pair.posted.length > 0, 'reported')
  t.same(pair.posted, [sent(false)])
  t.match(
    pair.from.logger.lines.at(-1),
    /not sent, so that node stays behind until a later attempt succeeds: not enough free disk space for a snapshot/,
  )
  t.same(await pair.from.disk.list(DIRECTORY), [])
})

t.test('a new request replaces the running transfer, whose end is not reported', async t => {
  const pair = await new Pair().open()
  const { link } = pair
  pair.link = () => new Promise(() => {})
  pair.send()
  await pair.until(() => pair.chunks.length > 0, 'running')
  pair.link = link
  pair.from.state.term = 6
  pair.send()
  await pair.until(() => pair.posted.length > 0, 'sent')
  t.same(pair.posted, [sent(true)])
  t.match(pair.messages, [{ term: 6 }])
  pair.clock.advance(700_000)
  t.equal(pair.posted.length, 1)
})

t.test('keeps the log after a snapshot until the follower has caught up', async t => {
  const pair = await new Pair().open()
  pair.send()
  await pair.until(() => pair.posted.length > 0, 'sent')
  t.equal(pair.sender.lowestPosition(), 7)
  pair.from.state.commit = 9_000
  pair.from.state.role.progress.set(follower, peerAt(7))
  t.equal(pair.sender.lowestPosition(), null)
  t.equal(pair.sender.neededAfter(), 7, 'installed, but far behind')
  pair.from.state.role.progress.set(follower, peerAt(9_000))
  t.equal(pair.sender.neededAfter(), null)

  const silent = await new Pair().open()
  silent.send()
  await silent.until(() => silent.posted.length > 0, 'sent')
  silent.clock.advance(59_000)
  t.equal(silent.sender.lowestPosition(), 7)
  silent.clock.advance(2_000)
  t.equal(silent.sender.lowestPosition(), null, 'but not for ever')
})

t.test(
  'reports a failure after a pause if the state machine has not reached the requested entry',
  async t => {
    const pair = await new Pair().open()
    pair.send(8)
    const began = pair.clock.now()
    await pair.until(() => pair.posted.length > 0, 'reported')
    t.same(pair.posted, [sent(false)])
    t.equal(pair.clock.now() - began >= 1_000, true, 'the core would ask again at once')
    t.match(pair.from.logger.lines.at(-1), /has not reached entry 8 yet/)
  },
)

t.test('sends at most the allowed number of bytes per second', async t => {
  const pair = await new Pair(CHUNK_BYTES_MAX * 10).open()
  pair.bytes = 40 * CHUNK_BYTES_MAX
  await pair.builder.build()
  pair.link = async ({ header, offset, bytes }) => {
    const held = offset + bytes.length
    return held === header.bytes ? { kind: 'complete' } : { kind: 'held', bytes: held }
  }
  pair.send()
  const began = pair.clock.now()
  await pair.until(() => pair.posted.length > 0, 'sent')
  const seconds = (pair.clock.now() - began) / 1000
  t.equal(seconds >= 3.5 && seconds <= 4.5, true, `${seconds} s for four seconds' worth`)
})

t.test(
  'sends smaller chunks over a slow connection, and larger ones when it is fast again',
  async t => {
    const pair = await new Pair().open()
    pair.bytes = 40 * CHUNK_BYTES_MAX
    await pair.builder.build()
    let msPerPiece = 0
    pair.link = async ({ header, offset, bytes }) => {
      const held = offset + bytes.length
      if (held === header.bytes) return { kind: 'complete' }
      if (held > pair.bytes / 4) msPerPiece = 400
      if (held > pair.bytes / 2) msPerPiece = 0
      const until = pair.clock.now() + msPerPiece
      await pair.until(() => pair.clock.now() >= until, 'received')
      return { kind: 'held', bytes: held }
    }
    pair.send()
    await pair.until(() => pair.posted.length > 0, 'sent')
    t.same(pair.posted, [sent(true)])
    const sizes = new Set(pair.chunks.map(({ bytes }) => bytes.length))
    t.equal(sizes.has(64 * 1024) && !sizes.has(32 * 1024), true)
    const inTheEnd = pair.chunks.slice(-8).map(({ bytes }) => bytes.length)
    t.same(new Set(inTheEnd), new Set([CHUNK_BYTES_MAX]))
  },
)

t.test('does not send a damaged snapshot, and builds another one', async t => {
  const pair = await new Pair().open()
  pair.bytes = 3 * CHUNK_BYTES_MAX
  const stored = await pair.builder.build()
  const bytes = pair.from.disk.bytes(stored.file)
  const at = 2 * CHUNK_BYTES_MAX + 5
  bytes[at] = (bytes[at] ?? 0) ^ 4
  pair.from.disk.replace(stored.file, bytes)
  pair.send()
  await pair.until(() => pair.posted.length > 0, 'the damage is found')
  t.same(pair.posted, [sent(false)])
  t.match(pair.from.logger.lines.at(-1), /is damaged between 524288 and 786432/)
  t.equal(
    pair.chunks.every(({ offset }) => offset < 2 * CHUNK_BYTES_MAX),
    true,
  )
  pair.send()
  await pair.until(() => pair.posted.length > 1, 'sent')
  t.same(pair.posted.at(-1), sent(true))
  t.equal(pair.from.counters.built, 2)
})

t.test('gives up a follower with impossible answers', async t => {
  for (const [bytes, why] of [
    [asLogIndex(0), /does not progress beyond 0 of/],
    [2_000_000, /reports 2000000 bytes of a snapshot that has only 1000000 bytes/],
    [1_000_000, /has the whole file but does not accept it/],
  ] as const) {
    const pair = await new Pair().open()
    pair.link = async () => ({ kind: 'held', bytes })
    pair.send()
    await pair.until(() => pair.posted.length > 0, 'the transfer has failed')
    t.same(pair.posted, [sent(false)])
    t.match(pair.from.logger.lines.at(-1), why)
    t.equal(pair.chunks.length < 20, true)
  }
})
