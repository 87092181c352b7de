/** Formats without a number: this version tells a later one apart as agent/docs/internals/formats.md says. */

import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { RULE_KINDS } from '../../src/main/rule-kinds.ts'
import { addToKeyFile, ownKey, readKeyFile, StoreKey } from '../../src/platform/key-file.ts'
import { commit, Records } from '../../src/platform/records.ts'
import { CertificateStore } from '../../src/sites/certificates/store.ts'
import { RuleSet } from '../../src/sites/changes/active/rule-set.ts'
import { RULES } from '../../src/sites/changes/store/storage.ts'
import { RevisionStore } from '../../src/sites/config-sync/revisions/store.ts'
import { SimulatedNode } from '../server/http/simulated-node.ts'

/** A node with these hidden keys. */
async function nodeWith(records: Readonly<Record<string, unknown>>): Promise<SimulatedNode> {
  const node = new SimulatedNode()
  const hidden = new Records<unknown>('')
  await commit(
    node,
    Object.entries(records).map(([key, value]) => hidden.set(key, value)),
  )
  return node
}

t.test('a rule with a later kind or field is left out and reported', async t => {
  const node = await nodeWith({
    'rules/deny/192.0.2.1': { reason: 'format 1' },
    'rules/deny/192.0.2.2': { later: true },
    'rules/later/a': {},
  })
  const rules = new RuleSet(RULE_KINDS)
  for (const record of await RULES.all(node)) rules.put(record.id, record)
  t.strictSame([...rules.faults.keys()], ['deny/192.0.2.2', 'later/a'])
  t.strictSame(
    RULE_KINDS.flatMap(kind => [...rules.all(kind).keys()]),
    ['192.0.2.1'],
  )
})

t.test('certificates and revisions below later keys are not read', async t => {
  const node = await nodeWith({
    certs: 0,
    'certs/certificates/one': { name: 'one' },
    'certs.2/certificates/two': { name: 'two' },
    'structure/revisions/1': { number: 1 },
    'structure.2/revisions/2': { number: 2 },
  })
  const { certificates } = await new CertificateStore(node, node.machine.changes).read()
  t.strictSame([...certificates.keys()], ['one'])
  const revisions = await new RevisionStore(node, 'nginx/').revisions()
  t.strictSame(
    revisions.map(({ number }) => number),
    [1],
  )
})

t.test('a key file with a line of another form is refused, and stays as it is', async t => {
  const file = join(t.testdir(), 'certificates.key')
  const line = `${Buffer.alloc(32, 7).toString('base64')}\n`
  writeFileSync(file, line, { mode: 0o600 })
  t.equal(readKeyFile(file).length, 1)
  const later = `format:2\n${line}`
  writeFileSync(file, later)
  await t.rejects(ownKey(file), /is not a key file/)
  await t.rejects(addToKeyFile(file, new StoreKey()), /is not a key file/)
  t.equal(readFileSync(file, 'utf8'), later)
})
