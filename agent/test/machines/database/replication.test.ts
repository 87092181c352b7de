// tier: rest

/** Storage rules G1 to G4: generated SQL, failures and kills, after which each node must equal a plain SQLite database. */
import assert from 'node:assert/strict'
import fs from 'node:fs'
import { join } from 'node:path'
import Database from 'better-sqlite3'
import t from 'tap'
import { temporaryDirectory } from '../../../src/lib/os/temporary-directory.ts'
import { Prng } from '../../../src/lib/pure/prng.ts'
import { copyDatabase } from '../../../src/machines/process/database/new-file.ts'
import { output } from '../../../src/machines/process/output.ts'
import { DATA_FILE, PAGE_BYTES } from '../../../src/machines/shared/database-formats.ts'
import { sized } from '../../tier.ts'
import { type Files, Killed, Node, SCHEMA, Store } from './world.ts'

t.setTimeout(10 * 60_000)

const STEPS = 150
const READS = [
  'SELECT * FROM items WHERE id >= 0 ORDER BY id',
  "SELECT n, length(body), substr(body, 1, 1), replace(body, substr(body, 1, 1), '') FROM items WHERE id < 0",
  'SELECT count(*) FROM items WHERE n > 400',
  "SELECT rowid, text FROM words WHERE words MATCH 'w1*' ORDER BY rowid",
  "SELECT sql FROM sqlite_schema WHERE tbl_name = 'items' ORDER BY name",
]

class Random extends Prng {
  int(below: number): number {
    return this.between(0, below)
  }

  pick<Item>(items: readonly Item[]): Item {
    return items[this.int(items.length)] as Item
  }
}

function statement(random: Random): string {
  const id = random.int(60)
  const n = random.int(1000)
  const text = (length: number) => `printf('%.*c', ${length}, char(${65 + random.int(26)}))`
  return random.pick([
    `INSERT INTO items (id, n, body) VALUES (${id}, ${n}, ${text(random.int(300))})`,
    `INSERT OR ROLLBACK INTO items (id, n) VALUES (${id}, ${n})`,
    `REPLACE INTO items (id, n, body) VALUES (${id}, ${n}, ${text(random.int(12_000))})`,
    `REPLACE INTO items (id, n, body) VALUES (-1, 0, ${text(n < 100 ? 700_000 : n)})`,
    `UPDATE items SET n = (n + ${n}) % 900 WHERE id > ${id}`,
    `DELETE FROM items WHERE id BETWEEN ${id} AND ${id + 5}`,
    `INSERT INTO words VALUES ('w${n} w${id}')`,
    `DELETE FROM words WHERE rowid = ${id}`,
    n < 500 ? 'CREATE INDEX IF NOT EXISTS by_n ON items (n)' : 'DROP INDEX IF EXISTS by_n',
    n < 300 ? `ALTER TABLE items ADD COLUMN c${id} DEFAULT ${n}` : "SELECT json('fails')",
  ])
}

async function simulate(seed: number, directory: string, hasBadDisks: boolean): Promise<void> {
  output.take()
  const random = new Random(seed)
  const store = await Store.deployed(join(directory, 'first'))
  const nodes = ['a', 'b', 'c'].map(name => new Node(store, join(directory, name)))
  let model = new Database(':memory:').exec(SCHEMA)
  let backup = { log: [...store.log], model: model.serialize() }
  let earlier: Files = new Map()
  const expected = (sql: string) => JSON.stringify(model.prepare(sql).raw().all())

  function succeedsInModel(sql: string): boolean {
    try {
      model.transaction(() => model.exec(sql))()
      return true
    } catch {
      return false
    }
  }

  /** The process may be killed before or after its batch is stored, or another leader may come first. */
  async function write(node: Node, fate = random.int(10)): Promise<void> {
    const commands = Array.from({ length: 4 }, () => `${statement(random)}; ${statement(random)}`)
    const ran = await node.run(commands)
    if (fate === 0) return node.kill()
    if (fate === 1) await write(nodes.find(other => other !== node) as Node, 9)
    const index = await node.append(ran)
    if (typeof index !== 'number') return node.state.discard()
    for (const [at, outcome] of ran.outcomes.entries())
      assert.equal(
        'kind' in outcome && outcome.kind === 'done',
        succeedsInModel(commands[at] as string),
        commands[at],
      )
    const before = fate === 2 ? node.files() : null
    if (fate === 3) return node.state.discard()
    node.state.confirm(index)
    if (before !== null) node.kill(torn(before, node.files()))
  }

  async function compare(node: Node): Promise<void> {
    for (const sql of READS) assert.ok((await node.query(sql)) === expected(sql), `differs: ${sql}`)
  }

  /** The first files, with some pages of the database in the second ones. */
  function torn(files: Files, others: Files): Files {
    const data = Buffer.from(files.get(DATA_FILE) ?? '')
    const other = others.get(DATA_FILE) ?? data
    for (let at = 0; at < Math.min(data.length, other.length); at += PAGE_BYTES)
      if (random.int(2) === 0) other.copy(data, at, at, at + PAGE_BYTES)
    return new Map([...files, [DATA_FILE, data]])
  }

  function flipped(bytes: Buffer): Buffer {
    bytes[random.int(Math.max(1, bytes.length))] ^= 1 << random.int(8)
    return bytes
  }

  const ordinary = [
    ...Array(8).fill(write),
    compare,
    compare,
    (node: Node) => node.restartAgent(),
    async function killInReplay(node: Node) {
      node.readsLeft = random.int(4)
      await node.catchUp().catch(error => assert.ok(error instanceof Killed, error))
      node.kill()
    },
    (node: Node) => store.snapshot(() => write(node).then(() => node.catchUp())),
    async function exportCopy(node: Node) {
      const helper = new Node(store, join(directory, 'export'))
      await copyDatabase(helper, node.directory)
      const db = new Database(join(helper.directory, DATA_FILE))
      assert.equal(db.pragma('integrity_check', { simple: true }), 'ok')
      for (const sql of READS)
        assert.ok(JSON.stringify(db.prepare(sql).raw().all()) === expected(sql), sql)
      db.close()
    },
  ]
  const ofDisks = [
    function powerCut(node: Node) {
      const files = node.files()
      node.restartAgent(torn(files, earlier))
      earlier = files
    },
    (node: Node) =>
      node.restartAgent(
        new Map(
          [...node.files()].map(([name, bytes]) => [name, random.int(2) ? flipped(bytes) : bytes]),
        ),
      ),
    (node: Node) => node.kill(new Map([...node.files()].filter(() => random.int(2) === 0))),
    async function changeWhileOpen(node: Node) {
      const { path } = await node.catchUp()
      fs.writeFileSync(path, flipped(fs.readFileSync(path)))
      // Some kernels count modification times in steps of milliseconds.
      fs.utimesSync(path, 0, 0)
    },
    async function anotherHistory() {
      const present = { log: [...store.log], model: model.serialize() }
      if (random.int(3) === 0) {
        for (const node of nodes) node.restartAgent()
        await store.restore(backup.log)
        model = new Database(backup.model)
      }
      backup = present
    },
  ]
  for (let step = 0; step < STEPS; step++) {
    await random.pick(hasBadDisks ? [...ordinary, ...ofDisks] : ordinary)(random.pick(nodes))
    const rebuilds = output.take().errors.filter(({ part }) => part === 'database file')
    if (!hasBadDisks) assert.deepEqual(rebuilds, [], 'a kill alone damages no file')
  }
  for (const node of nodes) {
    await compare(node)
    node.copy.close()
  }
  await store.close()
}

const root = temporaryDirectory()
for (let seed = 1; seed <= sized(2, 20); seed++) {
  t.test(`seed ${seed}: kills and changes of the leader`, t =>
    t.resolves(simulate(seed, join(root, `${seed}-kills`), false)),
  )
  t.test(`seed ${seed}: also power cuts, damage and restores`, t =>
    t.resolves(simulate(seed, join(root, `${seed}-disks`), true)),
  )
}
