/** The order of the steps, and a member's files after a crash between any two writes. */
import { createPublicKey, X509Certificate } from 'node:crypto'
import { readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import t from 'tap'
import { certifyNodeKey, newCa } from '../../../src/cluster/join/ca.ts'
import {
  hasCaKey,
  type NodeFiles,
  prepareKey,
  retireOldCas,
  switchToCertificate,
  trustCa,
} from '../../../src/cluster/rotation/member.ts'
import {
  adaptToMembers,
  atNextStep,
  evaluateReports,
  isPastPointOfNoReturn,
  type Rotation,
  rotationForRequest,
  type Step,
  stepIdOf,
  withRevocation,
} from '../../../src/cluster/rotation/plan.ts'
import { keyText } from '../../../src/lib/os/key-pairs.ts'
import { addToKeyFile, keyFromFile, StoreKey } from '../../../src/platform/key-file.ts'
import { asNodeId } from '../../../src/raft/types.ts'
import { readCredentials } from '../../../src/store/peers/credentials.ts'
import { PARTS, type RotationRequest } from '../../../src/types/rotation.ts'
import { temporaryDirectory } from '../../whole-cluster/harness.ts'
import { CLUSTER, writeNodeFolder } from './node-folder.ts'

const now = (id: string, members = ['a', 'b']) => ({ id, since: 0, index: 1, members })
const ask = (current: Rotation | null, request: RotationRequest) =>
  rotationForRequest(current, request, { ...now(current ? 'second' : 'first'), possible: PARTS })
const at = (step: Step): Rotation => ({ ...ask(null, {}), step })

function stepsOf(rotation: Rotation): string {
  return rotation.step === 'ended' ? 'ended' : `${rotation.step} ${stepsOf(atNextStep(rotation))}`
}

t.test('no secret is made while an old one would reveal it', async t => {
  const ca = 'ca-keys ca-trust ca-switch ca-retire ca-share'
  t.equal(stepsOf(ask(null, {})), `${ca} key-share key-switch account sites issue ended`)
  t.equal(
    stepsOf(ask(null, { parts: ['sites', 'key-file'] })),
    'key-share key-switch sites issue ended',
  )
  t.equal(stepsOf(rotationForRequest(null, {}, { ...now('sql'), possible: ['ca'] })), `${ca} ended`)
  t.strictSame(
    [at('ca-keys'), at('ca-trust'), at('ca-share'), at('key-share')].map(isPastPointOfNoReturn),
    [false, true, true, false],
  )
})

t.test('a request goes on with a rotation only if that covers it', async t => {
  t.match(ask(at('sites'), { revoke: true }), { id: 'first', step: 'sites', revoke: true })
  const anew = { id: 'second', step: 'ca-keys', parts: PARTS }
  t.match(ask(at('ended'), {}), anew)
  t.match(ask({ ...at('sites'), isCancelled: true }, {}), anew)
  t.match(ask(at('ca-switch'), { parts: ['sites'], restart: true }), anew)
  t.match(ask({ ...at('issue'), removed: ['c'] }, {}), { ...anew, removed: { length: 0 } })
  t.strictSame(ask(ask(null, { parts: ['account'] }), { parts: ['ca'] }).parts, ['ca', 'account'])
})

t.test('a member that is removed meanwhile may know the new secrets', async t => {
  t.equal(adaptToMembers(at('ca-trust'), now('second')), null)
  t.match(adaptToMembers(at('key-switch'), now('second', ['a'])), { id: 'second', step: 'ca-keys' })
  t.hasStrict(adaptToMembers(at('issue'), now('second', ['a', 'c'])), {
    id: 'first',
    removed: ['b'],
  })
  t.match(adaptToMembers(at('key-share'), now('second', ['a', 'b', 'c'])), { id: 'first' })
})

t.test('what an operator has confirmed holds for one rotation', async t => {
  const rotation = ask(ask(null, { confirm: ['imports'] }), { confirm: ['tokens'] })
  t.strictSame(atNextStep(rotation).confirmed, ['tokens', 'imports'])
  t.strictSame(adaptToMembers(rotation, now('second', ['a']))?.confirmed, [])
  t.strictSame(ask({ ...rotation, step: 'ended' }, {}).confirmed, [])
})

t.test('beginning again opens no way back from between two CAs', async t => {
  const again = ask(at('ca-retire'), { restart: true })
  t.strictSame([again.step, isPastPointOfNoReturn(again)], ['ca-keys', true])
  t.notOk(isPastPointOfNoReturn(ask(at('key-share'), { restart: true })))
})

t.test('a later revocation claims nothing that a cancelled rotation has not done', async t => {
  t.match(withRevocation(at('ca-trust')), { step: 'ca-trust', revoke: true })
  const revived = withRevocation({ ...at('key-share'), isCancelled: true })
  t.strictSame([stepsOf(revived), revived.parts], ['issue ended', ['ca']])
})

t.test('a step waits for every member, and a secret is lost only if all lack it', async t => {
  const rotation = at('ca-trust')
  const says = (id: string, more = {}) => ({
    id,
    report: { at: stepIdOf(rotation), problem: null, hasSecret: false, ...more },
  })
  const off = { id: 'b', report: null, failure: 'connection refused' }
  t.strictSame(evaluateReports(rotation, [says('a'), says('b', { hasSecret: true })]), [])
  t.equal(evaluateReports(rotation, [says('a'), says('b')]), 'lost')
  t.match(evaluateReports(rotation, [says('a'), off]), [
    { what: 'member b', why: 'raft-nginx remove b' },
  ])
  t.match(evaluateReports(rotation, [says('a'), says('b', { at: '' })]), [{ why: 'behind' }])
})

const node = asNodeId('gw1')
const oldCa = await newCa(CLUSTER)
const ca = await newCa(CLUSTER)

function started(files: NodeFiles): { serial: string; authorities: number } {
  const found = readCredentials(
    { kind: 'certificates', ...files },
    { clusterId: CLUSTER, nodeId: node },
  )
  if (found.kind !== 'certificates') throw new Error('no certificates')
  const serial = new X509Certificate(found.cert).serialNumber
  return { serial, authorities: found.authorities.length }
}

async function nextCertificate(files: NodeFiles): Promise<X509Certificate> {
  const { next } = await prepareKey(files)
  const subject = { cluster: CLUSTER, node, hosts: [], publicKey: createPublicKey(next) }
  return new X509Certificate(await certifyNodeKey(ca, subject, Date.now()))
}

for (const crash of ['none', 'before the renames', 'between the renames', 'one file'] as const) {
  t.test(`the files of a member; ${crash}`, async t => {
    const written = await writeNodeFolder(temporaryDirectory(t), oldCa, node)
    const files = crash === 'one file' ? { ...written, cert: written.key } : written
    if (crash === 'one file') writeFileSync(files.key, readFileSync(written.cert), { flag: 'a' })
    const before = started(files).serial
    const next = await nextCertificate(files)
    t.equal((await prepareKey(files)).next, keyText(next.publicKey), 'a repetition keeps the key')
    for (const _ of [1, 2]) await trustCa(files, ca.certificate)
    if (crash.endsWith('renames')) writeFileSync(`${files.cert}.next`, String(next))
    if (crash === 'between the renames') renameSync(`${files.key}.next`, files.key)
    const serial = crash === 'between the renames' ? next.serialNumber : before
    t.strictSame(started(files), { serial, authorities: 2 })
    for (const _ of [1, 2]) await switchToCertificate(files, next)
    const isHolder = crash === 'none'
    writeFileSync(`${files.caKey}.next`, keyText((isHolder ? ca : oldCa).key))
    for (const _ of [1, 2]) await retireOldCas(files, ca.certificate)
    t.strictSame(started(files), { serial: next.serialNumber, authorities: 1 })
    t.equal(hasCaKey(files, ca.certificate), isHolder)
    const names = [...(isHolder ? ['ca.key'] : []), 'ca.pem', 'node.key', 'node.pem']
    t.strictSame(readdirSync(dirname(files.ca)).sort(), names)
  })
}

t.test('the new key of the CA stays, whenever it arrives while a step is repeated', async t => {
  const files = await writeNodeFolder(temporaryDirectory(t), oldCa, node)
  const lostAfter: number[] = []
  for (let round = 0; round < 200; round++) {
    const turns = round % 10
    rmSync(files.caKey, { force: true })
    const retired = retireOldCas(files, ca.certificate)
    for (let turn = 0; turn < turns; turn++) await stat(files.ca)
    writeFileSync(files.caKey, keyText(ca.key))
    await retired
    if (!hasCaKey(files, ca.certificate)) lostAfter.push(turns)
  }
  t.strictSame(lostAfter, [])
})

t.test('a certificate for another key replaces nothing', async t => {
  const files = await writeNodeFolder(temporaryDirectory(t), oldCa, node)
  const before = started(files)
  await prepareKey(files)
  await t.rejects(
    switchToCertificate(files, ca.certificate),
    /is not the private key of this node's new certificate/,
  )
  t.strictSame(started(files), before)
})

t.test('the old keys of a key file still open, and nothing new needs them', async t => {
  const file = join(temporaryDirectory(t), 'certificates.key')
  const old = new StoreKey()
  const fresh = new StoreKey()
  for (const key of [old, fresh]) await addToKeyFile(file, key)
  const key = keyFromFile(file, fresh.id)
  const before = old.encrypt('secret')
  const foreign = new StoreKey().encrypt('other')
  const after = key.reencrypt(before)
  t.strictSame([key.decrypt(before), fresh.decrypt(after)], ['secret', 'secret'])
  t.throws(() => old.decrypt(after))
  t.throws(() => key.decrypt(foreign))
  t.strictSame([key.reencrypt(after), key.reencrypt(foreign)], [after, foreign])
})
