// tier: rest

/** A restore from a bucket that fails. What the storage does wrong must never look like a damaged backup. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import { createRecoveryKey } from '../../src/backup/archive/archive.ts'
import { openSeries } from '../../src/backup/archive/reader.ts'
import { replaySeries } from '../../src/backup/recovery/sources.ts'
import { openStorage } from '../../src/backup/storage/open.ts'
import { asTerm } from '../../src/raft/types.ts'
import { type Ran, run } from '../cli/harness.ts'
import { setText } from '../store/engines/kv/kv-subject.ts'
import { temporaryDirectory } from '../whole-cluster/harness.ts'
import { BACKUP_INDEX, BACKUP_TERM, keysBackup } from './backup-fixtures.ts'
import {
  clearNetworkVariables,
  type Fault,
  MOCK_CREDENTIALS,
  S3Mock,
  SLOW_DOWN,
} from './s3-mock.ts'
import { commandAt, SeriesWriter } from './series-fixtures.ts'

t.setTimeout(180_000)
clearNetworkVariables()
const directory = temporaryDirectory(t)
const key = await createRecoveryKey()
const KEY_FILE = join(directory, 'recovery.key')
writeFileSync(KEY_FILE, key.secret)
const DATA = readFileSync(await keysBackup(directory))
const MAINTENANCE_PAGE = '<html>\n<body>Back soon</body>\n</html>'
const ENV = {
  AWS_ACCESS_KEY_ID: MOCK_CREDENTIALS.accessKeyId,
  AWS_SECRET_ACCESS_KEY: MOCK_CREDENTIALS.secretAccessKey,
}

/** A full backup with 25 keys, and three log files with one more each. */
async function bucketWithSeries(t: Test): Promise<S3Mock> {
  const mock = await S3Mock.start(t)
  const storage = await openStorage({ place: mock.place, credentials: MOCK_CREDENTIALS })
  const writer = new SeriesWriter(storage, key.recipient)
  await writer.full(DATA, { index: BACKUP_INDEX, timeMs: 1_000 })
  for (const index of [26, 27, 28]) {
    const entry = commandAt(index, index * 1_000, setText(`k${index}`, ''))
    await writer.log([{ ...entry, term: asTerm(BACKUP_TERM) }], index * 1_000)
  }
  return mock
}

function verify({ endpoint }: S3Mock): Promise<Ran> {
  const options = ['--s3-endpoint', endpoint, '--recovery-key', KEY_FILE]
  return run(['backups', 'verify', 's3://backups/edge', ...options], { env: ENV })
}

t.test('transient errors of every request lose no key', async t => {
  const mock = await bucketWithSeries(t)
  mock.pageSize = 2
  mock.failNext('LIST', [SLOW_DOWN], '/log/')
  mock.failNext('GET', [SLOW_DOWN, { afterBytes: 300, ending: 'close' }], '/full/')
  mock.failNext('GET', [SLOW_DOWN, SLOW_DOWN, SLOW_DOWN], '27-from-27')
  const { code, stdout, stderr } = await verify(mock)
  t.strictSame([code, stderr], [0, ''])
  t.match(stdout, 'log entry 28, with 28 keys')
  t.notMatch(stdout, 'WARNING')
})

t.test('an outage that lasts is neither damage nor a reason for --at', async t => {
  const mock = await bucketWithSeries(t)
  const access = { place: mock.place, credentials: MOCK_CREDENTIALS }
  const outages: [string, string, Fault][] = [
    ['LIST', '/log/', SLOW_DOWN],
    ['GET', '/log/', { afterBytes: 30, ending: 'close' }],
    ['GET', '/full/', { afterBytes: 300, ending: 'end' }],
    ['LIST', '/log/', { page: '' }],
    ['LIST', '/log/', { page: MAINTENANCE_PAGE }],
    ['GET', '/log/', { page: 'back soon\n'.repeat(500) }],
    ['GET', '/log/', { page: MAINTENANCE_PAGE }],
  ]
  mock.ignoresRange = true
  for (const [kind, folder, fault] of outages) {
    mock.faultOf = request => (request.kind === kind && request.key.includes(folder) ? fault : null)
    const series = await openSeries(access, [key.secret], null, { retryForMs: 0 })
    const wish = { atMs: null, machine: undefined, directory: temporaryDirectory(t), say() {} }
    const error = await replaySeries(series, wish).catch(error => error)
    t.strictSame([error.name, error.isTransient], ['StorageError', true], `${kind} ${folder}`)
    t.notMatch(error.message, /--at|damage/)
  }
})

t.test('only a log file with wrong content is a reason for --at', async t => {
  const mock = await bucketWithSeries(t)
  const name = [...mock.files.keys()].find(each => each.includes('27-from-27')) ?? ''
  mock.faultOf = ({ key }) => (key === name ? { status: 403, code: 'AccessDenied' } : null)
  const refused = await verify(mock)
  t.equal(refused.code, 1)
  t.match(refused.stderr, /403 AccessDenied.*\nFix this error/)
  t.notMatch(refused.stderr, '--at')
  mock.faultOf = () => null
  mock.files.set(name, mock.files.get(name)?.subarray(0, 300) ?? DATA)
  t.match(await verify(mock), { code: 1, stderr: /add: --at 1970-01-01T00:00:26.000Z/ })
})
