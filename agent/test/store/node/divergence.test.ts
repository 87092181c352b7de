import t from 'tap'
import { type Configuration, initialConfiguration } from '../../../src/raft/configuration.ts'
import { asLogIndex, asNodeId, asTerm } from '../../../src/raft/types.ts'
import {
  DivergenceDetector,
  decodeNotice,
  encodeNotice,
  type StateHashReport,
} from '../../../src/store/node/divergence.ts'

const id = asNodeId
const address = (name: string) => {
  return { id: id(name), address: `${name}:1`, raftBind: `${name}:2`, gateway: null }
}
const voters = (names: string): Configuration => initialConfiguration([...names].map(address))

/** Parses "x@7" or "x@7.2": hash, index, and term (default 1). */
function report(text: string): StateHashReport {
  const [hash = '', position = ''] = text.split('@')
  const [index, term = '1'] = position.split('.')
  return {
    index: asLogIndex(Number(index)),
    term: asTerm(Number(term)),
    stateHash: Uint8Array.from(Buffer.from(hash)),
  }
}

/** The verdict after the peers have answered the detector's question, if it has one, with these reports. */
function confirmedVerdict(
  detector: DivergenceDetector,
  configuration: Configuration,
  answers: Readonly<Record<string, string>>,
  now = 0,
) {
  const question = detector.ask(configuration, now)
  for (const [from, text] of Object.entries(answers))
    if (question !== null) detector.recordAnswer(id(from), question, report(text))
  return detector.verdict(configuration, now)
}

/** The verdict of node a, which reported `own` at time 0, after the reports of the others. */
function verdict(
  configuration: Configuration,
  own: string,
  heard: Readonly<Record<string, string>>,
  now = 0,
) {
  const detector = new DivergenceDetector(id('a'))
  detector.recordOwn(report(own), 0)
  for (const [from, text] of Object.entries(heard)) detector.recordPeer(id(from), report(text))
  return confirmedVerdict(detector, configuration, heard, now)
}

const LONG = 60_000
const hex = (hash: string) => Buffer.from(hash).toString('hex')

t.test('a node is right if it agrees with a majority of the voters', async t => {
  t.strictSame(verdict(voters('abc'), 'x@7', { b: 'x@7' }), { kind: 'agreed' })
  t.strictSame(verdict(voters('abc'), 'x@7', { b: 'y@7', c: 'x@7' }), { kind: 'agreed' })
  t.strictSame(verdict(voters('a'), 'x@7', {}), { kind: 'agreed' }, 'alone')
})

t.test('a node is wrong as soon as a majority has reported another hash', async t => {
  const differs = { kind: 'differs', majority: hex('y') }
  t.strictSame(verdict(voters('abc'), 'x@7', { b: 'y@7', c: 'y@7' }), differs)
  t.strictSame(verdict(voters('abcde'), 'x@7', { b: 'y@7', c: 'y@7', d: 'y@7' }), differs)
  const other = { kind: 'differs', majority: hex('x') }
  t.strictSame(verdict(voters('abc'), 'x@7.1', { b: 'x@7.2', c: 'x@7.2' }), other, 'another term')
})

t.test('without a majority the verdict is `undecided`, after a while', async t => {
  const undecided = { kind: 'undecided' }
  const open = { kind: 'open' }
  t.strictSame(verdict(voters('ab'), 'x@7', { b: 'y@7' }), undecided, 'two voters that differ')
  t.strictSame(verdict(voters('abc'), 'x@7', { b: 'y@7', c: 'z@7' }), undecided)
  t.strictSame(verdict(voters('abcd'), 'x@7', { b: 'x@7', c: 'y@7', d: 'y@7' }), undecided)
  t.strictSame(verdict(voters('abc'), 'x@7', { b: 'y@7' }), open, 'the third may still report')
  t.strictSame(verdict(voters('abc'), 'x@7', { b: 'y@7' }, LONG), undecided)
  const silent = verdict(voters('abc'), 'x@7', {}, LONG)
  t.strictSame(silent, open, 'no report is no difference: the others are down')
})

t.test('only reports for the same entry count', async t => {
  t.strictSame(verdict(voters('abc'), 'x@7', { b: 'y@6', c: 'y@8' }, LONG), { kind: 'open' })
  const detector = new DivergenceDetector(id('a'))
  detector.recordPeer(id('b'), report('y@7'))
  detector.recordPeer(id('c'), report('y@7'))
  t.strictSame(
    detector.verdict(voters('abc'), 0),
    { kind: 'open' },
    'node a has not applied the check yet',
  )
  detector.recordOwn(report('x@7'), 0)
  t.equal(confirmedVerdict(detector, voters('abc'), { b: 'y@7', c: 'y@7' }).kind, 'differs')
  detector.recordOwn(report('x@9'), 0)
  t.equal(detector.verdict(voters('abc'), LONG).kind, 'open')
})

t.test('learners and edges compare themselves, but do not count', async t => {
  const { members } = voters('abc')
  const edge = { ...address('e'), role: 'edge' as const, incarnation: '' }
  const configuration = { members: [...members, edge], outgoing: [], featureLevel: 0 }
  const heard = { b: 'x@7', c: 'y@7', e: 'y@7' }
  t.equal(verdict(configuration, 'y@7', heard).kind, 'agreed', 'a majority of a and c, without e')
  const edgeDetector = new DivergenceDetector(id('e'))
  edgeDetector.recordOwn(report('y@7'), 0)
  edgeDetector.recordPeer(id('a'), report('x@7'))
  t.equal(edgeDetector.verdict(configuration, 0).kind, 'open')
  edgeDetector.recordPeer(id('b'), report('x@7'))
  t.strictSame(confirmedVerdict(edgeDetector, configuration, { a: 'x@7', b: 'x@7' }), {
    kind: 'differs',
    majority: hex('x'),
  })
})

t.test('§6 in joint consensus a majority of both voter sets must agree', async t => {
  const joint = { ...voters('abcde'), outgoing: [id('a'), id('b'), id('c')] }
  t.equal(verdict(joint, 'x@7', { c: 'y@7', d: 'y@7', e: 'y@7' }, LONG).kind, 'undecided')
  t.equal(verdict(joint, 'x@7', { b: 'y@7', c: 'y@7', d: 'y@7' }).kind, 'differs')
})

t.test('a member that differed stays divergent until it has agreed again', async t => {
  const detector = new DivergenceDetector(id('a'))
  const configuration = voters('abc')
  detector.recordOwn(report('x@7'), 0)
  detector.recordPeer(id('b'), report('x@7'))
  detector.recordPeer(id('c'), report('y@7'))
  t.strictSame(detector.divergentMembers(configuration), ['c'])
  detector.recordOwn(report('x@8'), 0)
  t.strictSame(detector.divergentMembers(configuration), ['c'])
  detector.recordPeer(id('c'), report('x@8'))
  t.strictSame(detector.divergentMembers(configuration), [])
})

t.test('a peer that may have missed a report gets it again, once', async t => {
  const detector = new DivergenceDetector(id('a'))
  t.equal(detector.recordPeer(id('b'), report('x@7')), false, 'a has no report yet')
  detector.recordOwn(report('x@7'), 0)
  t.equal(detector.recordPeer(id('c'), report('x@7')), true)
  t.equal(detector.recordPeer(id('c'), report('x@7')), false)
  t.equal(detector.recordPeer(id('c'), report('x@6')), false)
})

t.test('a node asks the voters again before it believes a majority', async t => {
  const configuration = voters('abc')
  const detector = new DivergenceDetector(id('a'))
  const verdictAt = (now: number) => detector.verdict(configuration, now).kind
  detector.recordOwn(report('x@7'), 0)
  detector.recordPeer(id('b'), report('y@7'))
  t.equal(detector.ask(configuration, 0), null, 'b alone is no majority')
  detector.recordPeer(id('c'), report('y@7'))
  t.equal(verdictAt(1), 'open')
  t.equal(detector.ask(configuration, 1.5), 1)
  t.equal(detector.ask(configuration, 2), null, 'answers are under way')
  detector.recordAnswer(id('b'), 1, report('y@7'))
  t.equal(verdictAt(3), 'open')
  t.equal(detector.ask(configuration, 2_000), 2_000, 'an answer was lost')
  detector.recordAnswer(id('c'), 1, report('y@7'))
  t.equal(verdictAt(2_001), 'open', 'the answer to an older question')
  detector.recordAnswer(id('b'), 2_000, report('y@7'))
  detector.recordAnswer(id('c'), 2_000, report('y@7'))
  t.strictSame(detector.verdict(configuration, 2_002), { kind: 'differs', majority: hex('y') })
})

t.test('the outdated report of a repaired node does not count against a right one', async t => {
  const configuration = voters('abc')
  for (const repaired of ['by the log', 'by a snapshot']) {
    const detector = new DivergenceDetector(id('a'))
    detector.recordOwn(report('x@7'), 0)
    detector.recordPeer(id('b'), report('y@7'))
    // Now b gets a new state machine, and c goes wrong in the same way.
    if (repaired === 'by the log') {
      detector.recordPeer(id('b'), report('x@5'))
      t.equal(detector.recordPeer(id('b'), report('x@7')), true, 'b has no report of a any more')
    }
    detector.recordPeer(id('c'), report('y@7'))
    const question = detector.ask(configuration, 1)
    if (question !== null) detector.recordAnswer(id('c'), question, report('y@7'))
    const expected = repaired === 'by the log' ? 'agreed' : 'open'
    t.equal(detector.verdict(configuration, 2).kind, expected, repaired)
  }
})

t.test('a notice is decoded as it was encoded; anything else is rejected', async t => {
  const notices = [
    { kind: 'report', report: report('hash@7.3') },
    { kind: 'question', id: 12 },
    { kind: 'answer', id: 12, report: report('hash@7.3') },
  ] as const
  for (const notice of notices) {
    const bytes = encodeNotice(notice)
    t.strictSame(decodeNotice(bytes), notice)
    for (let end = 0; end < bytes.length; end++) {
      t.throws(() => decodeNotice(bytes.subarray(0, end)), { name: 'DecodeError' })
    }
  }
  t.equal(decodeNotice(Uint8Array.of(2, 1, 2, 3)), null, 'a notice of another kind')
  const negative = { ...report('x@7'), index: -1 as StateHashReport['index'] }
  t.throws(() => decodeNotice(encodeNotice({ kind: 'report', report: negative })), {
    name: 'DecodeError',
  })
})
