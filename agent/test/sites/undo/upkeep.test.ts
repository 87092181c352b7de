// tier: rest

/** The bounds of the history, its lines in the journal, and what counts as a program's routine. */
import t from 'tap'
import { prepareChange, recordChange } from '../../../src/platform/history/record.ts'
import { PARTS, UNCOMMITTED_PARTS } from '../../../src/platform/history/storage.ts'
import { AutomaticChangeDetector } from '../../../src/sites/changes/recording/recording.ts'
import { joinSecrets, splitSecrets } from '../../../src/sites/changes/recording/secrets.ts'
import { listChanges, listQuery } from '../../../src/sites/undo/listing.ts'
import { History } from '../../../src/sites/undo/reader.ts'
import { ChangeLogger, trimHistory } from '../../../src/sites/undo/upkeep.ts'
import { BY_THE_CLUSTER } from '../../../src/types/changes.ts'
import { SimulatedNode } from '../../server/http/simulated-node.ts'

const DAY = 86_400_000
const ban = (id: string, after = {}) => ({ kind: 'deny', id, before: null, after })
const draft = (timeMs: number, automatic = false) => ({
  origin: BY_THE_CLUSTER,
  objects: [ban('192.0.2.1')],
  timeMs,
  automatic,
})

t.test('each lane keeps to its own bytes and days', async t => {
  const node = new SimulatedNode()
  const bounds = { people: { bytes: 1, days: 9 }, programs: { bytes: 2_000, days: 9 } }
  await recordChange(node, draft(DAY))
  await Promise.all(Array.from({ length: 10 }, () => recordChange(node, draft(2 * DAY, true))))
  await trimHistory(node, 3 * DAY, bounds)
  const history = await History.of(node)
  t.match(history.head, { last: 11, people: { first: 0 }, programs: { first: 6, next: 10 } })
  t.equal((await history.find(1)).change.summary, 'added deny 192.0.2.1')
  await t.rejects(history.find(2), /no longer has change 2/)
  const large = [ban('a', { reason: 'x'.repeat(300_000) }), ban('b')]
  await prepareChange(node, { ...draft(3 * DAY), objects: large })
  await trimHistory(node, 12 * DAY, bounds)
  t.strictSame([await PARTS.ids(node), await UNCOMMITTED_PARTS.ids(node)], [[], []])
  await t.rejects((await History.of(node)).lastChangeNumberAt(0), /reaches back only to change 1/)
})

t.test('the journal gets one line for each change since the start', async t => {
  const node = new SimulatedNode()
  const lines: unknown[] = []
  const info = (_: object, line?: string) => void lines.push(line)
  const journal = new ChangeLogger(node, { info, warn() {}, error() {} }, DAY)
  for (const timeMs of [1, DAY, DAY]) {
    await recordChange(node, draft(timeMs, lines.length > 0))
    await journal.writeNew()
    await journal.writeNew()
  }
  t.strictSame(
    lines,
    [2, 3].map(number => `change ${number} by the cluster: added deny 192.0.2.1`),
  )
})

t.test('a change without objects is listed, but not to a token with scopes', async t => {
  const node = new SimulatedNode()
  await recordChange(node, { origin: BY_THE_CLUSTER, objects: [], summary: 'withdrawn' })
  const listed = async (part: 'all' | 'none') => {
    const sight = { ofKind: () => part, sees: () => part === 'all' }
    const list = await listChanges(await History.of(node), listQuery.parse({}), sight, () => true)
    return list.changes.map(({ summary, canUndo }) => [summary, canUndo])
  }
  t.strictSame([await listed('all'), await listed('none')], [[['withdrawn', false]], []])
})

t.test('which bans are the routine of a program', async t => {
  const judge = new AutomaticChangeDetector()
  const isRoutine = (object: ReturnType<typeof ban>, notes = {}, isScoped = false) =>
    judge.countAndDetect([object], { ...BY_THE_CLUSTER, ...notes }, isScoped, 0)
  t.ok(isRoutine(ban('192.0.2.1')))
  t.ok(isRoutine(ban('2001:db8::/64', { expires: 'soon' }), { message: 'sshd' }))
  t.ok(isRoutine(ban('192.0.2.0/24'), {}, true))
  t.notOk(isRoutine(ban('192.0.2.1'), { byHand: true }))
  t.notOk(isRoutine(ban('192.0.2.1'), { message: 'abuse' }))
  t.notOk(isRoutine(ban('0.0.0.0/0', { expires: 'soon' })))
  const flood = Array.from({ length: 12 }, () => isRoutine(ban('192.0.2.0/24'), { via: 'loop' }))
  t.equal(flood.indexOf(true), 10)
})

t.test('secrets leave a rule, and return to their places', async t => {
  const rule = {
    headers: { 'Set-Cookie': 's1', 'X-Frame-Options': 'DENY', Authorization: '' },
    header: 'X-Token=s2',
    cookie: 'beta=1',
    paths: [{ access: { users: { ann: 's3' }, service: { url: 'https://a:s4@b.example/' } } }],
  }
  const { open, secrets } = splitSecrets('site/a', rule)
  t.notMatch(JSON.stringify(open), /s\d/)
  t.equal(secrets.length, 4)
  t.strictSame(joinSecrets(open, secrets), rule)
})
