import { mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import t from 'tap'
import { lockExclusively } from '../../../src/lib/os/file-lock.ts'

function directory(test: { teardown(end: () => void): void }): string {
  const path = mkdtempSync(join(tmpdir(), 'owner-lock-'))
  test.teardown(() => rmSync(path, { recursive: true }))
  return path
}

t.test(
  'a file has one owner at a time, and locking creates no journal: it works on a full disk',
  t => {
    const place = directory(t)
    const file = join(place, 'kv.sqlite')
    const lock = lockExclusively(file)
    t.strictSame(readdirSync(place), ['kv.sqlite.lock'])
    t.throws(() => lockExclusively(file), { message: /kv\.sqlite is in use by another process/ })
    lock.release()
    lockExclusively(file).release()
    t.end()
  },
)

t.test('a damaged lock file is reported as such, not as another process', t => {
  const file = join(directory(t), 'kv.sqlite')
  writeFileSync(
    `${file}.lock`,
    'not a database, but longer than the header of one (100 bytes)'.padEnd(200),
  )
  t.throws(() => lockExclusively(file), {
    message: /cannot lock .*kv\.sqlite/,
    cause: { code: 'SQLITE_NOTADB' },
  })
  t.end()
})
