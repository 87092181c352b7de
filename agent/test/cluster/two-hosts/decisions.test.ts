/** The decisions around two hosts, without processes. */
import { createPublicKey, sign } from 'node:crypto'
import t from 'tap'
import type { Declaration, Standing } from '../../../src/cluster/two-hosts/api-types.ts'
import { incarnationDigest, isAheadOf } from '../../../src/cluster/two-hosts/declarations.ts'
import { planRemovals } from '../../../src/cluster/two-hosts/survivor.ts'
import {
  TakeoverDetector,
  type TakeoverDetectorOptions,
} from '../../../src/cluster/two-hosts/takeover-detector.ts'
import { LeadershipHandover } from '../../../src/cluster/two-hosts/without-nginx.ts'
import { createKeyPair, fingerprintOf, keyText } from '../../../src/lib/os/key-pairs.ts'
import { FLOOR_LEVEL } from '../../../src/lib/pure/releases.ts'
import type { Configuration, MemberRole } from '../../../src/raft/configuration.ts'
import { asNodeId, ZERO_POSITION } from '../../../src/raft/types.ts'
import { toleranceOf } from '../../../src/types/tolerance.ts'

const logger = { info() {}, warn() {}, error() {} }

t.test('how many failures a cluster survives', async t => {
  // r: ready, u: answers but is not ready, -: silent
  const of = (states: string, hasLeader = true) =>
    toleranceOf(
      [...states].map((state, at) => ({
        id: `n${at}`,
        status: state === '-' ? null : { ready: state === 'r' },
      })),
      hasLeader,
    )
  const clusters = ['r', 'rr', 'rrr', 'rru', 'rrrr', 'rrrr-', 'rrrrr']
  t.strictSame(
    clusters.map(states => of(states).failures),
    [0, 0, 1, 0, 1, 1, 2],
  )
  t.match(of('rr').remedy, '--without-nginx')
  t.match(of('rr-').remedy, 'Bring back n2')
  t.match(of('u-', false), { failures: null, remedy: /Start n1.*takeover/ })
  t.equal(of('uu-', false).remedy, '', 'an election is no reason for a takeover')
})

function configurationOf(roles: Record<string, MemberRole>): Configuration {
  const members = Object.entries(roles).map(([id, role]) => {
    return { id: asNodeId(id), role, incarnation: id, address: id, raftBind: id, gateway: null }
  })
  return { members, outgoing: [], featureLevel: FLOOR_LEVEL }
}

function answerOf(found: Partial<Standing>) {
  const usual = { node: '', data: '', hasLeader: false, applied: ZERO_POSITION, takeovers: [] }
  return { standing: { ...usual, ...found }, isFromPeer: false }
}

t.test('a member stays only if it cannot have applied what the survivor lacks', async t => {
  const plan = (configurations: Configuration[], answers: Record<string, Partial<Standing>>) => {
    const includes = ({ index }: { index: number }) => index <= 10
    const { isComplete, kept } = planRemovals({
      self: asNodeId('a'),
      remains: { configurations, undecided: 0, last: ZERO_POSITION, includes },
      answers: new Map(Object.entries(answers).map(([id, one]) => [asNodeId(id), answerOf(one)])),
      isForced: false,
    })
    return [isComplete, ...kept.map(({ id }) => id)]
  }
  const roles = { a: 'voter', b: 'voter', r: 'edge' } as const
  const two = configurationOf(roles)
  const three = configurationOf({ ...roles, c: 'voter' })
  t.strictSame(plan([two], {}), [true, 'r'])
  t.strictSame(plan([three], {}), [false])
  t.strictSame(plan([two, three], {}), [false], 'the third voter may be active elsewhere')
  t.strictSame(plan([three], { r: { applied: { index: 10, term: 1 } } }), [false, 'r'])
  t.strictSame(plan([three], { r: { applied: { index: 11, term: 1 } } }), [false])
  t.strictSame(plan([two], { r: { applied: { index: 11, term: 1 } } }), [false], 'a disk set back')
  t.throws(() => plan([two], { b: {} }), /the voter b is still running/)
  t.throws(() => plan([three], { r: { hasLeader: true } }), /a majority exists/)
  t.throws(() => plan([two, configurationOf({ b: 'voter' })], {}), /a is not a voter/)
})

t.test('only a declaration of its own voter about its own data fences a node', async t => {
  const own = createKeyPair().privateKey
  const other = createKeyPair().privateKey
  const line = JSON.stringify({ keys: [fingerprintOf(createPublicKey(own))], former: [] })
  const isFencedBy = async (by: string, incarnation: string, key = own) => {
    const facts = { by, at: 1, index: 2, term: 1, lost: [incarnationDigest(incarnation)] }
    const signed = Buffer.from(JSON.stringify(['takeover', ...Object.values(facts)]))
    const proof = sign('sha256', signed, key).toString('base64url')
    const claim: Declaration = { ...facts, key: keyText(createPublicKey(key)), proof }
    const agent = {
      config: { inMemory: true },
      identity: { incarnation: 'a' },
      logger,
      node: { status: () => configurationOf({ a: 'voter', b: 'voter', r: 'edge' }) },
      engine: { stateMachine: { applied: () => ZERO_POSITION } },
      ledger: { get: (name: string) => (name.startsWith('member/') ? line : null) },
    } as unknown as TakeoverDetectorOptions['agent']
    const takeover = { isFenced: false }
    const detector = new TakeoverDetector({ agent, takeover, ask: async () => null })
    await detector.fenceIfRemoved(answerOf({ node: by, takeovers: [claim] }))
    return takeover.isFenced
  }
  t.ok(await isFencedBy('b', 'a'))
  t.notOk(await isFencedBy('b', 'a', other), 'signed with another key')
  t.notOk(await isFencedBy('b', 'earlier'), 'about the data before a rejoin')
  t.notOk(await isFencedBy('r', 'a'), 'of a replica')
  t.notOk(await isFencedBy('gone', 'a'), 'of a removed voter')
})

t.test('a removed host is ahead by a later entry, or by one of a later term', async t => {
  const claim = { index: 10, term: 2 } as Declaration
  t.notOk(isAheadOf(claim, { index: 10, term: 2 }))
  t.ok(isAheadOf(claim, { index: 11, term: 2 }))
  t.ok(isAheadOf(claim, { index: 9, term: 3 }), 'in place of entries that were never committed')
})

t.test('a leadership that keeps coming back is handed over ever more rarely', async t => {
  let now = 0
  let isReady = false
  const transfers: string[] = []
  const links = ['a', 'b'].map(peer => ({ peer, connected: true }))
  const { members } = configurationOf({ a: 'voter', b: 'voter', small: 'voter' })
  const body = () => JSON.stringify({ ready: isReady, uptimeMs: 9_000, links })
  const handBack = new LeadershipHandover({
    logger,
    clock: { now: () => now },
    peers: { send: async () => ({ status: 200, headers: {}, body: body() }) },
    node: {
      status: () => ({ role: 'leader', members, links }),
      transferLeadership: async (to: string) => transfers.push(to),
    },
  } as unknown as ConstructorParameters<typeof LeadershipHandover>[0])
  const pass = async (seconds: number) => {
    for (const end = now + 1000 * seconds; now < end; now += 1000) await handBack.tick()
    return transfers.splice(0)
  }
  t.strictSame(await pass(60), [], 'not to a gateway that is not ready')
  isReady = true
  t.strictSame(await pass(5), ['a', 'b'])
  await pass(600)
  t.equal((await pass(3_600)).length, 12)
})
