// tier: rest
/** The built program, with output that does not arrive. */

import { execFile } from 'node:child_process'
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import Database from 'better-sqlite3'
import t from 'tap'
import { ROOT } from '../../../scripts/lib/layout.ts'
import { realAgent } from '../server/http/real-agent.ts'
import { run } from './harness.ts'

t.setTimeout(240_000)
const PROGRAM = join(ROOT, 'agent/dist/cli/raft-nginx.js')
const directory = t.testdir()
const { base } = await realAgent(t)
const cli = (...args: string[]) => run(['-e', base, ...args])
const json = async (...args: string[]) => JSON.parse((await cli('--json', ...args)).stdout)

/** Runs a line of bash, in which `rn` is the program. Files may have 1 KiB after `ulimit -f 1`. */
function shell(line: string): Promise<{ code: number; stdout: string; stderr: string }> {
  const script = `set -o pipefail; rn() { "${process.execPath}" "${PROGRAM}" -e ${base} "$@"; }; ${line}`
  return new Promise(resolve =>
    execFile('bash', ['--norc', '-c', script], { cwd: directory }, (error, stdout, stderr) =>
      resolve({ code: Number(error?.code ?? 0), stdout, stderr }),
    ),
  )
}

t.test('a command fails if its output is cut off, and says so', async t => {
  await cli('kv', 'set', 'big', 'x'.repeat(9000))
  const cut = /^raft-nginx: cannot write to stdout: EFBIG.*; the output is incomplete\n$/
  const table = [
    ['ulimit -f 1; rn kv show big >out', 3, cut],
    ['ulimit -f 1; rn --help-all >out', 3, cut],
    ['ulimit -f 1; rn backup - >out', 1, /^raft-nginx: .*EFBIG.*; the backup is incomplete\n$/],
    ['rn --json kv list >/dev/full', 3, /^\{"error":"cannot write to stdout: ENOSPC.*\}\n$/],
    ['rn kv watch "" --since 1 >/dev/full', 3, /ENOSPC/],
    ['rn kv set other 1 2>/dev/full', 3, /^$/],
    ['rn backup - | true', 141, /the backup is incomplete/],
    ['rn kv show big >out && test $(wc -c <out) = 9000', 0, /^$/],
  ] as const
  for (const [line, code, stderr] of table) t.match(await shell(line), { code, stderr }, line)
})

t.test('no backups are made for a recovery key that was not shown', async t => {
  const set = `rn backups set ${join(directory, 'share')}`
  t.match(await shell(`${set} >/dev/full`), {
    code: 1,
    stderr: /not shown, so nothing was changed/,
  })
  t.equal((await json('backups', 'status')).schedule, null)

  const { code, stdout, stderr } = await shell(`${set} --json`)
  t.equal(code, 0, stderr)
  const { recoveryKey, schedule } = JSON.parse(stdout)
  t.match(recoveryKey, /^AGE-SECRET-KEY-1\w{58}$/)
  t.match(await shell('rn backups set --new-key | true'), { code: 141 })
  t.equal((await json('backups', 'status')).schedule.recipient, schedule.recipient)
  await cli('backups', 'off')
})

t.test('a token that was not shown is revoked', async t => {
  for (const command of ['acl add --name lost', 'acl bootstrap']) {
    const stderr = /ENOSPC.*\nthe \w+ token was not shown, so it was revoked/
    t.match(await shell(`rn ${command} >/dev/full`), { code: 3, stderr }, command)
    t.match(await json('acl', 'status'), { enabled: false, tokens: 0 }, command)
  }
})

t.test('a backup is never put beside the WAL or journal of an earlier file', async t => {
  for (const [at, suffix] of ['-wal', '-journal'].entries()) {
    const old = new Database(join(directory, `old${at}`))
    old.pragma(suffix === '-wal' ? 'journal_mode = WAL' : 'synchronous = OFF')
    old.exec('CREATE TABLE old (a); BEGIN; INSERT INTO old VALUES (1)')
    const file = join(directory, `new${at}.db`)
    writeFileSync(file + suffix, readFileSync(old.name + suffix))
    old.close()

    t.match(await cli('backup', file), { code: 1, stderr: `${file}${suffix} already exists` })
    t.match(await cli('machine', 'export', 'any', file), { code: 1, stderr: `${suffix} exists` })
    t.notOk(existsSync(file))
    t.match(await cli('backup', file, '--force'), { code: 0 })
    const files = readdirSync(directory).filter(name => name.startsWith(`new${at}`))
    t.strictSame(files, [`new${at}.db`])
    const db = new Database(file)
    t.equal(db.prepare('SELECT count(*) FROM kv WHERE length(value) = 9000').pluck().get(), 1)
    db.close()
  }
})
