/** The leader's work against a directory, with a clock that the test moves, and without other processes. */
import { mkdirSync, readdirSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import t, { type Test } from 'tap'
import { createRecoveryKey } from '../../src/backup/archive/archive.ts'
import { findLogChain, listFullBackups } from '../../src/backup/archive/names.ts'
import { BackupJob, type JobParts } from '../../src/backup/schedule/backup-job.ts'
import { listBackupProblems } from '../../src/backup/schedule/problems.ts'
import type { MountCheck } from '../../src/backup/schedule/tasks.ts'
import { messageWithAdvice, putVerified, TASKS } from '../../src/backup/schedule/tasks.ts'
import { DirectoryStorage } from '../../src/backup/storage/directory.ts'
import type { Entry } from '../../src/raft/types.ts'
import type { Applied } from '../../src/sdk/engine/state-machine.ts'
import type { LogState } from '../../src/store/log/log-store.ts'
import { ManualClock } from '../store/node/manual-clock.ts'
import { commandAt } from './series-fixtures.ts'

const { recipient } = await createRecoveryKey()
const SERIES = 'prod-0000000a/'
const HOUR_MS = 3_600_000
const CHANGE = 1
const IDLE = 2

function cluster(t: Test) {
  const directory = t.testdir({ place: {}, copy: 'data' })
  const place = { kind: 'directory', path: join(directory, 'place') } as const
  const storage = new DirectoryStorage(place.path)
  const clock = new ManualClock()
  const entries: Entry[] = []
  const state = { compacted: 0, copies: 0, share: null as MountCheck | null }
  const quiet = () => {}
  const parts: JobParts = {
    clock,
    schedule: { everyMs: HOUR_MS, keepMs: 2 * HOUR_MS },
    log: {
      read: async (from, upTo) => entries.slice(from - 1, upTo),
      state: () => ({ base: { index: state.compacted } }) as LogState,
    },
    appliedIndex: () => entries.length,
    skippedEntries: [],
    isIdle: command => command[0] === IDLE,
    target: () => ({
      access: { place, credentials: null },
      series: SERIES,
      recipient,
      share: state.share,
    }),
    label: fields => ({
      manifest: { format: 1, cluster: 'prod', node: 'n', version: '', ...fields },
      keyFile: '',
      agentJson: '',
    }),
    writer: {
      tryAcquire: () => quiet,
      withCopy: (_signal, use) => {
        state.copies++
        return use(join(directory, 'copy'), { index: entries.length } as Applied)
      },
    },
    sizeOf: async () => 0,
    startUploader: () => ({
      run: (name, _timeoutMs, ...args) => Reflect.apply(TASKS[name], null, args) as never,
      close: quiet,
    }),
    record: async () => {},
    shippedBefore: null,
    logger: { info: quiet, warn: quiet, error: quiet },
  }
  let job = new BackupJob(parts)
  return {
    state,
    storage,
    path: place.path,
    failures: () => [...job.failures().keys()],
    job: () => job,
    write(kind = CHANGE) {
      entries.push(commandAt(entries.length + 1, clock.wallMs(), Uint8Array.of(kind)))
    },
    async pass(ms: number) {
      clock.advance(ms)
      for (let ticks = 0; ticks < 2; ticks++) await job.tick()
    },
    elect(shippedBefore: number | null = null) {
      job.stop()
      job = new BackupJob({ ...parts, shippedBefore })
    },
    /** Such as `full 1 | log 2-3`. */
    async files() {
      const full = await listFullBackups(storage, SERIES)
      const { files } = await findLogChain(storage, SERIES, full[0]?.index ?? 0)
      const log = files.map(({ first, index }) => `${first}-${index}`)
      return `full ${full.map(({ index }) => index).join(' ')} | log ${log.join(' ')}`.trim()
    },
  }
}

t.test(
  'a change is shipped at once, the next ones after 4 s, and renewals only with them',
  async t => {
    const { write, pass, files } = cluster(t)
    write()
    await pass(0)
    write()
    await pass(0)
    write()
    write()
    await pass(3_000)
    t.equal(await files(), 'full 1 | log 2-2')
    await pass(1_000)
    write(IDLE)
    await pass(600_000)
    t.equal(await files(), 'full 1 | log 2-2 3-4')
    write()
    await pass(0)
    t.equal(await files(), 'full 1 | log 2-2 3-4 5-6')
  },
)

t.test('an outage is named, costs no copies, and leaves no gap under a new leader', async t => {
  const { write, pass, files, failures, elect, path, state } = cluster(t)
  await pass(0)
  renameSync(path, `${path}.away`)
  write()
  await pass(HOUR_MS)
  t.same([failures().sort(), state.copies], [['full', 'log'], 1])
  elect()
  write()
  renameSync(`${path}.away`, path)
  await pass(0)
  t.same([await files(), failures()], ['full 0 2 | log 1-2', []])
})

t.test('a full backup follows when entries are gone, or the last backup is', async t => {
  const { write, pass, files, elect, state, storage } = cluster(t)
  await pass(0)
  write()
  state.compacted = 1
  await pass(0)
  t.equal(await files(), 'full 0 1 | log')
  write()
  state.compacted = 2
  elect()
  await pass(1)
  t.equal(await files(), 'full 0 1 2 | log')
  for (const { path } of await listFullBackups(storage, SERIES)) await storage.remove(path)
  await pass(60_000)
  t.equal(await files(), 'full 2 | log')
})

t.test('retention keeps what a restore within its time needs, and the files of others', async t => {
  const { write, pass, files, path } = cluster(t)
  mkdirSync(join(path, 'old-0000000b/full'), { recursive: true })
  const foreign = '2001-01-01T000000.000Z-1.tar.gz.age'
  writeFileSync(join(path, 'old-0000000b/full', foreign), '')
  await pass(0)
  for (let hour = 1; hour <= 4; hour++) {
    write()
    await pass(HOUR_MS + 1)
  }
  t.equal(await files(), 'full 2 3 4 | log 3-3 4-4')
  t.equal(readdirSync(join(path, SERIES, 'log')).length, 2)
  t.same(readdirSync(join(path, 'old-0000000b/full')), [foreign])
})

t.test('retention removes an abandoned upload, but not one that may still run', async t => {
  const { pass, path } = cluster(t)
  const folder = join(path, SERIES, 'full')
  const draftOf = (year: number) => `${year}-01-01T000000.000Z-9.tar.gz.age.0a0b0c0d.part`
  mkdirSync(folder, { recursive: true })
  for (const year of [1969, 2999]) writeFileSync(join(folder, draftOf(year)), '')
  await pass(0)
  const drafts = readdirSync(folder).filter(name => name.endsWith('.part'))
  t.same(drafts, [draftOf(2999)])
})

t.test('retention goes on after a file that it cannot delete, and tries again', async t => {
  const { write, pass, files, failures, path } = cluster(t)
  await pass(0)
  // `rm` refuses a directory.
  const stuck = join(path, SERIES, 'log', `${'0'.repeat(16)}-from-0`)
  mkdirSync(stuck, { recursive: true })
  for (let hour = 1; hour <= 4; hour++) {
    write()
    await pass(HOUR_MS + 1)
  }
  t.equal(await files(), 'full 2 3 4 | log 3-3 4-4')
  t.strictSame(failures(), ['retention'])
  rmSync(stuck, { recursive: true })
  await pass(HOUR_MS / 2)
  t.strictSame(failures(), [])
})

t.test('nothing is written below the mount point of a share that is not mounted', async t => {
  const { write, pass, files, job, elect, path, state, storage } = cluster(t)
  await pass(0)
  const [last] = await listFullBackups(storage, SERIES)
  state.share = { dataDirectory: join(path, '..'), lastBackup: last?.path ?? null }
  renameSync(path, `${path}.away`)
  mkdirSync(path)
  write()
  await pass(HOUR_MS)
  t.match(job().failures().get('log'), 'the share is not mounted')
  t.match(job().failures().get('full'), 'the share is not mounted')
  t.strictSame(readdirSync(path), [])

  mkdirSync(join(path, SERIES))
  elect()
  await pass(0)
  t.strictSame(readdirSync(join(path, SERIES)), [], 'nor into a folder that 1.2.0 has left there')

  rmSync(path, { recursive: true })
  renameSync(`${path}.away`, path)
  await pass(2_000)
  t.equal(await files(), 'full 0 1 | log 1-1', 'a host that has the backups on its disk goes on')
  t.equal(job().failures().size, 0)
  t.equal(job().isOnOwnDisk, true, 'and says so')
})

t.test('a restored cluster begins its series only beside the old one', async t => {
  const { pass, files, path, state } = cluster(t)
  state.share = { dataDirectory: join(path, '..'), lastBackup: null }
  await pass(0)
  t.strictSame(readdirSync(path), [])
  mkdirSync(join(path, 'old-0000000b'))
  await pass(2_000)
  t.equal(await files(), 'full 0 | log')
})

t.test('a file that reads back differently is removed', async t => {
  const path = t.testdir()
  const storage = new DirectoryStorage(path)
  storage.get = () => Readable.from([Buffer.from('other')])
  await t.rejects(
    putVerified(storage, 'file', Readable.from([Buffer.from('data')])),
    /differs from the data written/,
  )
  t.same(readdirSync(path), [])
})

t.test('a backup is overdue after one and a half intervals', async t => {
  const place = { kind: 'directory', path: '/b' } as const
  const schedule = { place, recipient, everyMs: 100, keepMs: 100, isLocal: false }
  const series = { folder: SERIES, beganMs: 0, last: { path: '', bytes: 1, index: 1, timeMs: 50 } }
  const at = (nowMs: number) =>
    listBackupProblems({ schedule, series, failures: new Map(), node: 'n', nowMs })
  t.same(at(200), [])
  t.match(at(201), [{ name: 'overdue' }])
})

t.test('a directory of another owner is told from one that the service may not write', async t => {
  const failing = (code: string) => messageWithAdvice(Object.assign(new Error(code), { code }))
  t.match(failing('EACCES'), /chown raft-nginx/)
  t.match(failing('EROFS'), /ReadWritePaths/)
})
