import { mkdtempSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import Driver from 'better-sqlite3'
import t from 'tap'
import { packedBundle } from '../../../../src/machines/cli/bundle.ts'
import { fingerprintOf, legacyHashOf } from '../../../../src/sdk/machine/database/fingerprint.ts'
import { DatabaseMachine } from '../../../../src/sdk/machine/database/machine.ts'
import { readMigrations } from '../../../../src/sdk/machine/database/migration-files.ts'
import { isHistoryDifference } from '../../../../src/sdk/machine/database/migration-history.ts'

const root = t.testdir()
/** Leaves the history as a stored database may have it: with only the legacy hashes. */
const WITHOUT_DETAILS = { dropsDetails: true }
const FORCE = { force: true }

function folderOf(files) {
  const folder = mkdtempSync(join(root, 'f'))
  for (const [name, text] of Object.entries(files)) writeFileSync(join(folder, name), text)
  return folder
}

/** Returns a function that deploys a list, or the files of a folder, on one database. */
function database(connection = new Driver(':memory:')) {
  return (given, { dropsDetails = false, ...options } = {}) => {
    const folder = Array.isArray(given) ? null : readMigrations(folderOf(given))
    const definition = { name: 'a', migrations: [...(folder?.texts ?? given)], commands: {} }
    const machine = new DatabaseMachine(definition, {}, folder?.files)
    machine.attach(connection)
    const migrated = machine.migrate(options)
    if (dropsDetails) connection.exec('DROP TABLE _raft_migration_details')
    return migrated
  }
}

const withText = text => Object.assign(() => {}, { toString: () => text })
const [A, B, C, D] = [...'abcd'].map(name => `CREATE TABLE ${name} (n);`)

t.test('a refusal says what has happened to which file', async t => {
  const files = { '1.sql': A, '3.sql': B, '5.sql': C }
  const cases = [
    [{ ...files, '2.sql': D }, /2\.sql\) is new, but comes before .*3\.sql.* after 5\.sql/],
    [{ '1.sql': A, '5.sql': C }, /number 2, but is missing now, and .*5\.sql/],
    [{ '1.sql': A, '6.sql': B, '5.sql': C }, /6\.sql\) has run as number 2.*their order/],
    [{ ...files, '3.sql': D }, /migration 2 \(3\.sql\) was edited/],
    [{ ...files, '6.sql': A }, /migration 4 \(6\.sql\) has failed/],
  ]
  for (const format of [WITHOUT_DETAILS, {}]) {
    const deploy = database()
    deploy(files, format)
    for (const [changed, error] of cases) t.throws(() => deploy(changed, FORCE), error)
    const freshHelps = cases.map(([changed]) =>
      isHistoryDifference(t.throws(() => deploy(changed)).message),
    )
    t.strictSame(freshHelps, [true, true, true, true, false])
    t.hasStrict(deploy({ '1.sql': A, '3_b.sql': B, '5.sql': C }), { applied: 0 }, 'renamed')
    t.throws(() => deploy({ '1.sql': A, '4.sql': D }), /3_b\.sql has run as number 2/)
    t.match(deploy({ '1.sql': A }).warnings[0], /missing is 3_b\.sql/)
  }
})

t.test('force neither skips nor repeats a function', async t => {
  const [f, g, h] = [...'fgh'].map(name => withText(`db => db.${name}()`))
  for (const format of [WITHOUT_DETAILS, {}]) {
    const deploy = database()
    deploy([f, g], format)
    t.throws(() => deploy([f, h, g], FORCE), /migration 2 is new.*move it to the end/)
    t.throws(() => deploy([g, h], FORCE), /is missing now/)
    t.throws(() => deploy([g, h, f], FORCE), /restore their order/)
    t.equal(deploy([f, h], FORCE).applied, 0)
    t.equal(deploy([f, h]).applied, 0)
  }
})

t.test('an edit of a function is told from another spelling', async t => {
  const edits = [
    ['db => db.exec(`CREATE TABLE f (sha1)`)', 'sha1', 'sha256'],
    ['db => f({ line1: 1 })', 'line1', 'line2'],
    ['db => f({ line2 })', 'line2', 'line3'],
    ['db => sha1(db)', 'sha1', 'sha256'],
    ['db => seed1(db)', 'seed1', 'seed2'],
    ['(a2, a3) => f(a2)', 'f(a2', 'f(a3'],
    ['db => f(/a b/)', 'a b', 'a  b'],
    ['db => f(`a//b`)', '/b', '/c'],
    [`db => f(\`\${a} \${b}\`)`, '} $', '}$'],
    ['db => { if (a) f() }', '(a)', '(a);'],
    ['up(db) { f(1n, { v1: 0 }) }', 'v1', 'v2'],
  ]
  const spellings = [
    ['db => db.exec(`CREATE TABLE f (n)`)', '(n)', "(\r\n n -- it's a number\n);"],
    ['db => f(`a\n b`)', '\n', '\n   '],
    ['db => f("a", 1000)', '"a", 1000', "/* c */ 'a', 1e3,"],
    ['db => sha1(db)', 'sha1', 'sha12'],
    ['db => { for (const row of db) f(row) }', 'row', 'each'],
  ]
  const redeploy = ([text, from, to]) => {
    const deploy = database()
    deploy([withText(text)])
    return deploy([withText(text.replaceAll(from, to))])
  }
  for (const edit of edits) t.throws(() => redeploy(edit), /was edited/, edit[0])
  for (const spelling of spellings) t.equal(redeploy(spelling).applied, 0, spelling[0])
  t.match(redeploy(['db => v2(db)', 'v2', 'v3']).warnings[0], /now uses v3 in the place of v2/)
})

t.test('no name in other code makes a function count as edited', async t => {
  const source = `const limit = Math.random()
    export default function fill(db) {
      for (const role of db) db.exec(\`INSERT INTO r VALUES ('\${role}', "\${limit}")\`)
      for (const role2 of db) { var last = { role2, limit } }
      const { id = 1, ...rest } = last, make = () => fill
      class Row { #id = id; static of() { return new Row().#id } }
      function inner([é]) { [last] = [é, Row] }
      try { id: for (;;) break id } catch (error) { inner(error, rest, make) }
    }`
  const bundled = async names => {
    const other = names.map(name => `export let ${name} = Date.now()`).join('\n')
    const main = "export * from './other.js'; export { default } from './fill.js'"
    const folder = folderOf({ 'a.js': main, 'fill.js': source, 'other.js': other })
    const { code } = await packedBundle(join(folder, 'a.js'))
    return String((await import(`data:text/javascript,${encodeURIComponent(code)}`)).default)
  }
  const plain = await bundled([])
  const renamed = await bundled(
    'db role limit fill last id rest make Row inner é error __name'.split(' '),
  )
  t.match(renamed, `'\${role2}'`)
  for (const format of [WITHOUT_DETAILS, {}])
    for (const [first, second] of [
      [plain, renamed],
      [renamed, plain],
    ]) {
      const deploy = database()
      deploy([withText(first)], format)
      t.equal(deploy([withText(second)]).applied, 0)
    }
})

t.test('a file that 1.6.0 has misread deploys again, with one warning', async t => {
  const whole = `${A}\n-- Down migration\nSELECT 'a\nb'; DROP TABLE a`
  const cases = [
    [whole, whole],
    [`-- +migrate Down\nDROP TABLE a;\n-- +migrate Up\n${A}`, ''],
  ]
  for (const [file, hasRun] of cases) {
    const deploy = database()
    deploy([hasRun], WITHOUT_DETAILS)
    t.match(deploy({ '1.sql': file }).warnings[0], /1\.sql\), check its tables/)
    t.equal(deploy([hasRun]).applied, 0, 'with the old command')
    t.strictSame(deploy({ '1.sql': file }), { applied: 0, warnings: [] })
    t.equal(deploy({ '1.sql': file.replace('DROP TABLE a', '') }).applied, 0)
    t.throws(() => deploy({ '1.sql': file.replace(A, B) }), /was edited/)
  }
})

t.test('details that are out of date do not count', async t => {
  const connection = new Driver(':memory:')
  const deploy = database(connection)
  deploy([A])
  connection.prepare('REPLACE INTO _raft_migrations VALUES (?, ?)').run(1, legacyHashOf(B))
  t.throws(() => deploy([A]), /was edited/)
  t.equal(deploy([B]).applied, 0)
})

t.test('stored fingerprints stay valid with another version of the parser', async t => {
  const text = `function f(db, { a = 1n, ...b }) { for (const c of b?.[a]) g(\`x\${c}\`, /y/u, class { z() {} }, () => null) }`
  t.equal(
    fingerprintOf(withText(text)).hash,
    '886a80e844f9a64828a78117791793b92a03197e21e7b7ab89bdec21bd263315',
  )
  t.equal(fingerprintOf(A).hash, '1c48241b9a18d67177811c3f458da4dbdb9baa0270b7dfcb88cee75b98123f5e')
})
