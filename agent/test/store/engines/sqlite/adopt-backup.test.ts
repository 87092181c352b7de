import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import Database from 'better-sqlite3'
import t, { type Test } from 'tap'
import { asLogIndex, asNodeId, asTerm } from '../../../../src/raft/types.ts'
import { KvStateMachine } from '../../../../src/store/engines/kv/kv-state-machine.ts'
import { SqlStateMachine } from '../../../../src/store/engines/sql/sql-state-machine.ts'
import { entry, IDENTITY, NONE } from '../entries.ts'
import { setText } from '../kv/kv-subject.ts'

/** The cluster that starts from the backup. */
const NEW_CLUSTER = { clusterId: 'new', nodeId: asNodeId('node9'), incarnation: 'of node9' }
const START = {
  position: { index: asLogIndex(9), term: asTerm(9) },
  configuration: Uint8Array.of(1),
}

async function backUpKeys(t: Test): Promise<string> {
  const machine = new KvStateMachine({ file: join(t.testdir(), 'kv.db') })
  await machine.open(IDENTITY)
  await machine.apply([entry(1, 1, setText('k', 'v'))], NONE)
  const file = join(t.testdirName, 'backup')
  const view = await machine.snapshot()
  await view.writeTo(file)
  view.release()
  await machine.close()
  return file
}

t.test(
  'a snapshot is one file that names its cluster, and reading it creates no other file',
  async t => {
    const file = await backUpKeys(t)
    t.strictSame(readdirSync(t.testdirName).sort(), ['backup', 'kv.db', 'kv.db.lock', 'kv.db.sums'])
    const db = new Database(file, { readonly: true })
    t.equal(db.pragma('journal_mode', { simple: true }), 'delete')
    t.strictSame(db.prepare('SELECT cluster_id, node_id, applied_index FROM _raft').all(), [
      { cluster_id: 'cluster-1', node_id: 'node0', applied_index: 1 },
    ])
    t.strictSame(readdirSync(t.testdirName).sort(), ['backup', 'kv.db', 'kv.db.lock', 'kv.db.sums'])
    db.close()
  },
)

t.test(
  'the SQL state machine refuses a backup of keys, although its clients may create any table',
  async t => {
    const file = await backUpKeys(t)
    const sql = new SqlStateMachine({ directory: null })
    await sql.open(NEW_CLUSTER)
    t.teardown(() => sql.close())
    await t.rejects(
      sql.adopt(file, () => START),
      /its tables are not those of this program/,
    )
    const keys = new KvStateMachine({ file: null })
    await keys.open(NEW_CLUSTER)
    t.teardown(() => keys.close())
    t.match(await keys.adopt(file, () => START), START.position)
  },
)
