// tier: long

import { once } from 'node:events'
import type { Duplex } from 'node:stream'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from 'node:tls'
import t from 'tap'
import { until } from '../../../../../scripts/lib/until.ts'
import { folded } from '../../../../src/platform/gather/fold.ts'
import { ANSWER_BYTES_MAX, JOIN_PROTOCOL } from '../../../../src/platform/gather/tree.ts'
import { asLogIndex } from '../../../../src/raft/types.ts'
import { MESSAGE_UP_BYTES_MAX } from '../../../../src/server/edges/links/link-api.ts'
import { ask, type End, endOf, type Host, Hosts, hang } from './hosts.ts'

const LONG_MS = 20_000
/** Longer than a host that stops waits for a request. */
const SLOW_WRITE_MS = 1_500
const texts = ({ messages }: End) => messages.map(each => Buffer.from(each).toString())

function colours(host: Host, own: () => string | Promise<string>) {
  const topic = { name: 'colour', question: () => null, own, value: String }
  return host.links.tree.topic(folded(host.name, topic))
}

t.test('a link carries messages, and the reason for its end', async t => {
  const hosts = new Hosts(t)
  const voter = await hosts.add('voter', 'v1')
  const edge = await hosts.add('leaf', 'a')
  const up = await hang(edge, voter)
  const down = voter.children.get('a') as End
  up.link.send(Buffer.from('hello'))
  up.link.pause()
  t.notOk(down.link.send(Buffer.alloc(1024 * 1024, 1)), 'a long message fills the buffer')
  await until('the other direction goes on', () => down.messages.length === 1)
  t.same([up.messages.length, down.drains], [0, 0])
  up.link.resume()
  await until('the message arrives', () => up.messages.length === 1 && down.drains === 1)
  t.same(texts(down), ['hello'])

  const late = await edge.links.dial(voter)
  await until('the parent has it', () => voter.children.get('a') !== down)
  voter.children.get('a')?.link.send(Buffer.from('try v2'))
  voter.children.get('a')?.link.close({ code: 'full', message: 'no\nroom' })
  await ask(edge, 'v1')
  const tried = endOf(late)
  await until('it is closed', () => tried.reason !== null)
  t.same([texts(tried), tried.reason], [['try v2'], { code: 'full', message: 'no room' }])

  up.link.send(Buffer.alloc(MESSAGE_UP_BYTES_MAX + 1))
  await until('too long a message closes the link', () => up.reason !== null)
  t.equal(up.reason?.code, 'malformed')
  t.same([edge.links.tree.parent(), voter.links.tree.children()], [null, []])
})

t.test('only the keys of the directory count', async t => {
  const hosts = new Hosts(t)
  const voter = await hosts.add('voter', 'v1')
  const edge = await hosts.add('leaf', 'a')
  for (const name of ['a', 'v1', 'nobody']) {
    const stranger = await hosts.add('stranger', name)
    await t.rejects(stranger.links.dial(voter), { code: 'unknown' }, `a stranger as ${name}`)
    await t.rejects(edge.links.dial({ ...voter, address: stranger.address }), /not have the key/)
  }
  t.equal(voter.children.size, 0)

  voter.links.tree.onApplicant(socket => socket.end('welcome'))
  const port = Number(voter.address?.split(':')[1])
  const options = { host: '127.0.0.1', port, rejectUnauthorized: false }
  t.equal(
    String(await connect({ ...options, ALPNProtocols: [JOIN_PROTOCOL] }).toArray()),
    'welcome',
  )
  await once(
    connect(options)
      .on('error', () => {})
      .resume(),
    'close',
  ).catch(() => {})
})

t.test('tunnels, questions and notices in a tree of two tiers', async t => {
  const hosts = new Hosts(t)
  const readBarrier = async () => ({ kind: 'ready', index: asLogIndex(7) }) as const
  const { v1, v2, feeder, a, b, near, far, uplinkOfA } = await hosts.tree({ readBarrier })

  await t.test('tunnels', async t => {
    const long = 'x'.repeat(700_000)
    t.equal(await ask(a, 'v1', 'up'), 'edge a to v1: up')
    t.ok((await ask(a, 'v2', long)) === `edge a to v2: ${long}`, 'through another voter')
    t.equal(await ask(v1, 'near'), 'voter v1 to near: ')
    t.equal(await ask(v2, 'a', 'down'), 'voter v2 to a: down')
    t.match(await ask(a, 'b'), /an edge can reach only voters/)
    t.match(await ask(v1, 'nobody'), /nobody is not connected/)
    t.same(await Promise.all([a.links.readIndex(LONG_MS), a.links.readIndex(LONG_MS)]), [7, 7])
    t.equal(await far.links.readIndex(50), null, 'a voter that confirms nothing')
  })

  await t.test('questions', async t => {
    let colourOfB = 'blue'
    const fromVoter = colours(v2, () => 'none')
    const fromEdge = colours(a, () => 'red')
    colours(b, () => colourOfB)
    colours(far, () => 'red')
    colours(near, () => Promise.reject(new Error('broken')))
    const expected = {
      value: [
        { value: 'red', names: ['a', 'far'] },
        { value: 'blue', names: ['b'] },
      ],
      answered: ['a', 'b', 'far'],
      silent: ['feeder', 'near'],
    }
    t.same(await fromVoter(null, LONG_MS), expected, 'through hosts that lack the topic')
    t.same(await fromEdge(null, LONG_MS), expected)
    const topic = { name: 'colour', question: () => null, own: () => '', value: String }
    const fromAway = v2.links.tree.topic({ ...folded('v2', topic), isAway: () => true })
    t.same(await fromAway(null, LONG_MS), expected, 'its own question is merged even so')
    t.same(await fromEdge(null, LONG_MS), expected)
    colours(v2, () => 'none')
    colourOfB = 'x'.repeat(2 * ANSWER_BYTES_MAX)
    t.same((await fromVoter(null, LONG_MS)).answered, ['a', 'far'])
    t.match(b.log, [/too long/])

    const lie = folded('far', {
      name: 'colour',
      question: () => null,
      own: () => '',
      value: String,
    })
    b.links.tree.topic(lie)
    colours(feeder, () => 'green')
    t.same((await fromVoter(null, LONG_MS)).silent, ['b', 'near'], 'b cannot answer for another')

    for (const { links } of [v2, b]) {
      const places = (await links.tree.positions(LONG_MS)) ?? new Map()
      t.equal(places.size, 5)
      t.has(places.get('a'), { parent: 'feeder', root: 'v1', depth: 2 })
      t.has(places.get('far'), { parent: 'v2', root: 'v2', depth: 1 })
    }
  })

  await t.test('notices', async t => {
    const heard: string[] = []
    const [fromFeeder, fromA] = [feeder, a, b, v1].map(({ name, links }) =>
      links.tree.notices('test', {
        fromParent: notice => heard.push(`${name} from above: ${notice}`),
        fromChild: (notice, child) =>
          heard.push(`${name} from ${child.name}, ${child.feeds}: ${notice}`),
      }),
    )
    fromA?.toParent(Uint8Array.of(1))
    fromFeeder?.toParent(Buffer.from('2'))
    fromFeeder?.toChildren(Buffer.from('3'))
    await until('all arrive', () => heard.length === 4)
    t.match(heard.sort(), [
      /^a from above/,
      /^b from above/,
      /^feeder from a, false/,
      /^v1 from feeder, true/,
    ])
  })

  await t.test('tunnels follow an edge that moves', async t => {
    const link = await hang(b, v2)
    t.equal(await ask(v1, 'b'), 'voter v1 to b: ')
    await hang(b, feeder)
    link.link.close({ code: 'moved', message: '' })
    await until('the new way is found', async () => (await ask(v1, 'b')) === 'voter v1 to b: ')
    t.equal(await ask(b, 'v2'), 'edge b to v2: ')
  })

  await t.test('a removed edge loses its link and its tunnels', async t => {
    const waiting = [ask(a, 'v2', '', '/wait'), ask(v2, 'a', '', '/wait')]
    await ask(a, 'v2')
    hosts.remove('a')
    t.match(await Promise.all(waiting), [/^failed: (?!no response)/, /^failed: (?!no response)/])
    await until('its link is closed', () => uplinkOfA.reason !== null)
    t.equal(uplinkOfA.reason?.code, 'removed')
    t.match(a.log, [/feeder has cut this edge off, because the edge was removed/])
    await t.rejects(a.links.dial(v1), /knows no edge a/)
  })
})

t.test('a voter refuses the tunnel of a removed edge, also if a feeder keeps it', async t => {
  const hosts = new Hosts(t)
  const frozen = new Hosts(t)
  const voter = await hosts.add('voter', 'v1')
  const directory = { ...hosts.directory, onChange: frozen.directory.onChange }
  const feeder = await hosts.add('feeder', 'feeder', { directory })
  const edge = await hosts.add('leaf', 'a')
  await Promise.all([hang(feeder, voter), hang(edge, feeder)])
  t.equal(await ask(edge, 'v1'), 'edge a to v1: ')
  const waiting = ask(edge, 'v1', '', '/wait')
  hosts.remove('a')
  t.match(await waiting, /^failed/)
  await until('it says why', async () => /knows no edge a/.test(await ask(edge, 'v1')))
})

t.test('a feeder that stops lets the requests in tunnels finish', async t => {
  const hosts = new Hosts(t)
  const { feeder, a, uplinkOfA } = await hosts.tree()
  const stream = await new Promise<Duplex | null>(resolve => a.links.openStream('v2', resolve))
  if (stream === null) throw new Error('no stream')
  stream.write('POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\n1')
  const closed = feeder.links.close()
  await once(stream, 'retire')
  stream.write('2')
  t.match(String(await once(stream, 'data')), /edge a to v2: 12/)
  stream.destroy()
  await closed
  await until('the child knows why', () => uplinkOfA.reason?.code === 'stopping')
})

/** Half of a request to `v2` is on its way when the link of the edge to its former parent `v1` is closed. */
async function moveDuringRequest(hosts: Hosts, closer: 'child' | 'parent', code: string) {
  const v1 = await hosts.add('voter', 'v1')
  const v2 = await hosts.add('voter', 'v2')
  const edge = await hosts.add('leaf', 'a')
  const former = await hang(edge, v1)
  const stream = await new Promise<Duplex | null>(resolve => edge.links.openStream('v2', resolve))
  if (stream === null) throw new Error('no stream')
  stream.write('POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\n1')
  await hang(edge, v2)
  const { link } = closer === 'child' ? former : (v1.children.get('a') as End)
  link.close({ code, message: '' })
  return { v1, edge, stream }
}

for (const [closer, code] of [
  ['child', 'moved'],
  ['parent', 'moved'],
  ['parent', 'leader'],
] as const) {
  t.test(`a slow write survives a link that the ${closer} closes as "${code}"`, async t => {
    const { stream } = await moveDuringRequest(new Hosts(t), closer, code)
    await sleep(SLOW_WRITE_MS)
    t.notOk(stream.destroyed)
    stream.write('2')
    t.match(String(await once(stream, 'data')), /edge a to v2: 12/)
    stream.destroy()
  })
}

t.test('a host that stops does not wait for the requests of a move', async t => {
  const { v1 } = await moveDuringRequest(new Hosts(t), 'parent', 'moved')
  const closed = v1.links.close().then(() => 'closed')
  t.equal(await Promise.race([closed, sleep(LONG_MS / 2, 'open', { ref: false })]), 'closed')
})

t.test('a parent waits for only one link of an edge that moves again and again', async t => {
  const { v1, edge, stream } = await moveDuringRequest(new Hosts(t), 'child', 'moved')
  const again = await hang(edge, v1)
  again.link.close({ code: 'moved', message: '' })
  await until('the first link is gone', () => stream.destroyed, LONG_MS / 2)
})
