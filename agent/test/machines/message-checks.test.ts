/** What the agent does with the bytes that a state machine's process sends: row 51 of `docs/internals/attacks.md`. */
import { once } from 'node:events'
import { Duplex } from 'node:stream'
import { setImmediate as nextTurn } from 'node:timers/promises'
import t from 'tap'
import { Channel } from '../../src/lib/children/channel.ts'
import { PipePort } from '../../src/lib/children/pipe-port.ts'
import { decodePlain, encodePlain } from '../../src/lib/children/plain-data.ts'
import { checkMessage, upToIndex } from '../../src/machines/agent/processes/message-checks.ts'
import { Streams } from '../../src/machines/agent/requests/streams/streams.ts'
import { encodeBatch } from '../../src/machines/shared/database-formats.ts'

const MIB = 2 ** 20
const u32 = number => Buffer.from(Uint32Array.of(number).buffer)
const framed = bytes => Buffer.concat([u32(bytes.length), Buffer.from(bytes)])
const call = (name, ...args) => framed(encodePlain({ id: null, name, args }))

/** The agent's end. The other end reads nothing. */
function agentEnd(result?) {
  const pipe = new Duplex({ read() {}, write() {} })
  const got = []
  const faults = []
  const end = why => {
    faults.push(String(why))
    channel.close(new Error(why))
  }
  const offer = (...args) => {
    got.push(args)
    return result
  }
  const offers = new Proxy({}, { get: () => offer })
  const channel = new Channel(new PipePort(pipe, 'agent', end), {
    offers,
    check: checkMessage,
    onError: end,
  })
  const receive = async (...chunks) => {
    for (const chunk of chunks) pipe.push(chunk)
    await nextTurn()
    return { got, faults }
  }
  return { channel, faults, receive }
}

function replied(name, reply) {
  const { channel, receive } = agentEnd()
  const result = channel.call(name)
  void receive(framed(encodePlain({ id: 0, ...reply })))
  return result
}

const firstArgument = async bytes => (await agentEnd().receive(bytes)).got[0][0]
const RESPONSE = {
  id: 1,
  kind: 'response',
  status: 200,
  headers: {},
  body: 'é',
  index: 5,
  verdict: 'answered',
  hasWritten: false,
  isWatched: false,
  stored: undefined,
  heldBytes: 1,
}
const respond = fields => call('respond', [{ ...RESPONSE, ...fields }])
const pages = (attempt, parts) => encodeBatch({ attempt, parts, patches: new Uint8Array() })
const DATABASE = { base: '0-0', digest: 'a-b', timeMs: 1 }
const BATCH = { after: 1, bytes: pages('', 0), ms: 0.5, requests: [-1], database: DATABASE }
const append = fields => call('append', { ...BATCH, ...fields })
const FINDINGS = { halt: null, effects: new Set(['timer']), heapShare: 0 }
const report = fields =>
  call('report', { state: 'running', findings: FINDINGS, errors: [], lines: [], ...fields })
const HASH = 'a'.repeat(64)
const TAKEN = {
  sequence: 1,
  commands: 1,
  parts: 1,
  bytes: 9,
  hash: HASH,
  stateBytes: 1,
  stateHash: HASH,
}
const LIST = 10

t.test('values arrive as they were sent, in chunks of any size', async t => {
  const value = {
    texts: ['', 'rest', '中', 'long'.repeat(9), '中', '', 'a b', 'é', '中\ud800'],
    numbers: [0, -1, 0.5, 2 ** 40],
    rest: [undefined, null, true, false],
  }
  t.strictSame(decodePlain(encodePlain(value)).value, value)
  const bytes = Buffer.concat([respond({}), append({}), report({})])
  for (const chunks of [[bytes], [...bytes].map(byte => Buffer.of(byte))]) {
    const { got, faults } = await agentEnd().receive(...chunks)
    t.strictSame([got.length, got[0], got[2][0].findings, faults], [3, [[RESPONSE]], FINDINGS, []])
  }
})

t.test(
  "the agent's messages arrive whole, also beyond the limits for those of the process",
  async t => {
    const toChild = new Duplex({ read() {}, write() {} })
    const write = (chunk, _, done) => done(void toChild.push(chunk))
    const agent = new PipePort(new Duplex({ read() {}, write }), 'agent', t.fail)
    const child = new PipePort(toChild, 'child', t.fail)
    const message = { args: [Buffer.from('ab'), undefined, null, 'é\0'], many: Array(MIB).fill(1) }
    agent.send(message, () => {})
    const [{ args, many }] = await once(child, 'message')
    t.strictSame([args, many.length], [message.args, MIB])
  },
)

t.test('a bad message ends the process, and nothing after it counts', async t => {
  const rows = [
    [u32(0), /0 bytes/],
    [u32(64 * MIB + 1), /64 MiB/],
    [Buffer.from('some text\n'), /64 MiB/],
    [framed([99]), /unknown tag/],
    [framed([1, 1]), /after the end/],
    [framed([LIST, ...u32(2 ** 32 - 1)]), /missing/],
    [
      framed(
        Array(99)
          .fill([LIST, ...u32(1)])
          .flat(),
      ),
      /levels/,
    ],
    [call('push', Array(MIB).fill(null)), /values/],
    [framed(encodePlain(null)), /invalid message/],
    [framed(encodePlain({ id: 7, value: 1 })), /reply to no call/],
    ...['other', 'constructor', '__proto__'].map(name => [call(name), /unknown call/]),
    [framed(encodePlain({ id: 1, name: 'prepare' })), /call of prepare/],
    [call('readPart', '../other', 0), /call of readPart/],
    [call('readPart', HASH, '/'), /call of readPart/],
    [call('readBatches', 2 ** 53), /call of readBatches/],
    [call('write', 1, 'text'), /call of write/],
    [call('write', 1, Buffer.alloc(MIB + 1)), /call of write/],
    [call('push', [{ requests: 1, body: '' }]), /requests/],
    ...[Number.NaN, Number.POSITIVE_INFINITY, 1e9, '1'].map(ms => [
      call('working', 'load', ms),
      /call of working/,
    ]),
    ...[101, 600, '200 OK\r\n'].map(status => [respond({ status }), /status/]),
    [respond({ body: '中' }), /body/],
    [respond({ index: '1\r\n' }), /index/],
    ...[Number.NaN, -1, '1'].map(ms => [append({ ms }), /ms/]),
    ...[0.5, -1, 2 ** 53].map(stateBytes => [append({ stateBytes }), /stateBytes/]),
    [append({ bytes: Buffer.alloc(8 * MIB + 1) }), /bytes/],
    [append({ bytes: pages('a/b', 1) }), /batch of pages/],
    [append({ bytes: pages('ab', 2 ** 31) }), /batch of pages/],
    [append({ database: { ...DATABASE, digest: HASH } }), /digest/],
    [report({ state: 'not-allowed' }), /state/],
    [report({ findings: { ...FINDINGS, effects: ['other'] } }), /call of report/],
    [report({ lines: [{ time: 1e16, text: '' }] }), /time/],
    [report({ timers: { waiting: -1, failing: [] } }), /waiting/],
  ]
  for (const [bytes, why] of rows)
    t.match(
      await agentEnd().receive(Buffer.concat([bytes, respond({})])),
      { got: { length: 0 }, faults: [why] },
      String(why),
    )
})

t.test('replies are checked like calls', async t => {
  const rows = [
    ['load', { name: 'other/of', isPlain: true, hasDatabase: true, samples: 0 }],
    ['markAndKeep', { ...TAKEN, commands: 0.5 }],
    ['keep', { taken: { ...TAKEN, parts: 1e9 }, loss: null, warnings: [] }],
    ['tryState', { taken: TAKEN, loss: null, warnings: [{}] }],
    ['part', 'text'],
    ['batchPart', Buffer.alloc(2 * MIB)],
    ['fileParts', 1e9],
    ['filePart', { hash: '../code', packed: null }],
    ['create', { applied: 0, warnings: [], digest: '0-0', parts: 1, usedBytes: -1 }],
    ['migrate', { applied: 0, warnings: [], batch: null }],
    ['select', { columns: ['a'], rows: [[{}]] }],
  ]
  for (const [name, value] of rows)
    await t.rejects(replied(name, { value }), new RegExp(`invalid reply to ${name}`))
  t.strictSame(await replied('markAndKeep', { value: { ...TAKEN, spare: {} } }), TAKEN)
  const error = { kind: 'WriteFailed', message: 'no', fields: { outcome: null, toString: 1 } }
  const thrown = await replied('freeze', { error }).catch(thrown => thrown)
  t.strictSame(
    [thrown.constructor, String(thrown), 'outcome' in thrown],
    [Error, 'Error: no', false],
  )
})

t.test('a response cannot instruct the gateway', async t => {
  const dropped = [
    ['a', 'b\r\nc: d'],
    ['a: b\r\nc', 'd'],
    ['a', ['b', {}]],
    ['a', '中'],
    ['Content-Length', '1'],
    ['content-length', '-1'],
    ['transfer-encoding', 'chunked'],
    ['x-raft-noted', '1'],
    ['x_raft_leader', 'gw9'],
    ['x-raft-status', '503'],
    ['x-accel-redirect', '@raft_write'],
    ['x-accel-redirect', ['/%5Fraft/status']],
  ]
  for (const [name, value] of dropped)
    t.strictSame(
      await firstArgument(respond({ headers: { [name]: value } })),
      [RESPONSE],
      JSON.stringify([name, value]),
    )
  const headers = {
    'set-cookie': ['a=1', 'b=é'],
    'x-accel-redirect': '/files/7',
    'x-accel-buffering': 'no',
    'x-raft-mine': '',
  }
  t.strictSame(await firstArgument(respond({ headers, code: 'X' })), [{ ...RESPONSE, headers }])
  for (const status of [204, 304]) t.equal((await firstArgument(respond({ status })))[0].body, '')
  t.strictSame(
    [4, 6].map(applied => upToIndex([RESPONSE], applied)[0].index),
    [4, 5],
  )
})

t.test('a stream keeps to its length, and to the pace of its client', async t => {
  const streams = new Streams(() => 0)
  const holder = { machine: 'a', caller: 'a' }
  const origin = { holder, process: { tell() {} }, mayRead: () => true }
  const open = (id, headers) =>
    streams.open({ ...origin, request: { id, headers: [] } }, { headers }).stream
  const sized = open(1, { 'content-length': '3' })
  for (const chunk of [Buffer.from('ab'), Buffer.from('cd'), 'end']) await streams.write(1, chunk)
  t.equal((await sized.toArray()).join(''), 'abc')
  const unread = open(2, {})
  await Promise.all([1, 2].map(() => streams.write(2, Buffer.alloc(MIB))))
  t.equal(unread.destroyed, true)
})

t.test('the texts of a report are cut, and its names have one line', async t => {
  const error = { time: 1, part: 'a\n\x1bb', message: 'm'.repeat(5000), at: null }
  const { errors } = await firstArgument(report({ errors: Array(200).fill(error) }))
  t.strictSame(errors, Array(100).fill({ ...error, part: 'a b', message: 'm'.repeat(1000) }))
})

t.test('open calls count until they end, and unread messages have a limit', async t => {
  let finish = () => {}
  const { channel, faults, receive } = agentEnd(
    new Promise(resolve => {
      finish = resolve
    }),
  )
  await receive(call('write', 1, Buffer.alloc(MIB)))
  t.ok(channel.heldBytes > MIB)
  finish()
  await nextTurn()
  t.equal(channel.heldBytes, 0)
  for (let sent = 0; sent < 16; sent++) channel.tell('load', Buffer.alloc(16 * MIB))
  t.match(faults, [/256 MiB of messages unread/])
})
