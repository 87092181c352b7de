// tier: rest

/** How agent and compiler come to the same rules, and notice it. */
import t from 'tap'
import { RULE_KINDS } from '../../../src/main/rule-kinds.ts'
import { ChangeJournal } from '../../../src/sites/changes/active/change-journal.ts'
import { KindRows } from '../../../src/sites/changes/active/versions.ts'
import { PLAIN_SURROUNDINGS } from '../../../src/sites/compiler/operator/surroundings.ts'
import { RuleFiles } from '../../../src/sites/compiler/rules/rule-files.ts'

type Change<Value> = readonly [name: string, value: Value | null]

function versionAfter(...changes: Change<string>[]): string {
  const rows = new KindRows()
  for (const [name, text] of changes) rows.set(name, text)
  return rows.version
}

t.test('a version depends on the rows, and not on their history', async t => {
  const version = versionAfter(['a', '1'], ['b', '2'])
  t.equal(versionAfter(['b', '3'], ['c', '1'], ['a', '1'], ['b', '2'], ['c', null]), version)
  t.not(versionAfter(['a', '2'], ['b', '1']), version)
  t.equal(versionAfter(['a', '1'], ['a', '1'], ['a', null], ['b', null]), '0')
})

const RULES: readonly Change<object>[] = [
  ['deny/192.0.2.0/24', {}],
  ['deny/192.0.2.7', { dryRun: true }],
  ['allow/192.0.2.8', {}],
  ['redirect//a', { to: '/b', order: 1 }],
  ['redirect//a/*', { to: '/c', order: 2 }],
  ['redirect/~^/p/(\\d+)$', { to: '/$1', order: 3 }],
  ['header//*', { headers: { 'X-A': '1' }, order: 1 }],
  ['maintenance/closed.example', {}],
  ['purge/tag:a', { generation: 1 }],
  ['limit/a', { rate: '1/s', match: ['path:/a'], serial: 1 }],
  ['limit/b', { rate: '1/s', match: ['host:b.example'], serial: 2 }],
  ['pool/shop', { servers: [{ address: '127.0.0.1:81' }] }],
]

/** Renders after each change, as a compiler may. */
function generationAfter(changes: readonly Change<object>[]) {
  const files = new RuleFiles(RULE_KINDS)
  const render = (index: number) =>
    files.render({ index, agentSocket: '/run/a.sock', surroundings: PLAIN_SURROUNDINGS })
  for (const [index, [name, rule]] of changes.entries()) {
    files.put(name, rule)
    render(index)
  }
  return { ...render(changes.length), faults: files.faults }
}

t.test('the same rules give the same generation, in any order and at any index', async t => {
  const { id, faults } = generationAfter(RULES)
  t.strictSame(faults, [])
  const removals = RULES.map(([name]): Change<object> => [name, null])
  t.equal(generationAfter([...RULES, ...removals, ...RULES.toReversed()]).id, id)
  t.equal(generationAfter([...RULES, ...removals]).id, generationAfter([]).id)
  for (const removal of removals) t.not(generationAfter([...RULES, removal]).id, id, removal[0])
})

t.test('a ban needs no new test by nginx, and an invalid rule is left out', async t => {
  const { id, testKey } = generationAfter(RULES)
  t.equal(generationAfter([...RULES, ['deny/198.51.100.1', {}]]).testKey, testKey)
  t.not(generationAfter([...RULES, ['maintenance/*', {}]]).testKey, testKey)
  t.match(generationAfter([...RULES, ['deny/1; }', {}]]), { id, faults: { length: 1 } })
})

t.test('the journal gives each changed name once, page by page', async t => {
  const journal = new ChangeJournal()
  for (const name of 'abca') journal.note(name, true)
  const first = journal.since(null, 2)
  t.hasStrict(first, { isReset: true, names: ['b', 'c'], hasMore: true })
  journal.note('b', false)
  const second = journal.since(first.cursor, 3)
  t.hasStrict(second, { isReset: false, names: ['a', 'b'], hasMore: false })
  t.strictSame(journal.since(second.cursor, 3), { ...second, names: [] })
  t.ok(new ChangeJournal().since(second.cursor, 3).isReset, 'after a restart of the agent')
})

t.test('a journal that forgets removals resets its readers', async t => {
  const journal = new ChangeJournal()
  journal.note('kept', true)
  const { cursor } = journal.since(null, 10)
  for (let at = 0; at < 10_005; at++) journal.note(`gone${at}`, false)
  t.match(journal.since(cursor, 10), { isReset: true, names: { 0: 'kept' }, hasMore: false })
})
