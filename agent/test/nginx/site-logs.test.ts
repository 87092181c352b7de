/** Creating and rotating the access log files of sites. No nginx runs in these tests. */
import {
  appendFileSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  utimesSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { lineFileOf, mendSiteLog, SiteLogRotation } from '../../src/nginx/site-logs.ts'

const logOf = (folder: string) => ({ folder, format: 'ours' })

function sizesIn(directory: string, folder: string): number[] {
  const names = readdirSync(join(directory, folder)).filter(name => name.startsWith('access'))
  return names.sort().map(name => statSync(join(directory, folder, name)).size)
}

/** Appends to the log of the first folder, and does what the compiler does. */
function write(directory: string, folders: readonly string[], bytes: number): void {
  for (const folder of folders) mendSiteLog(directory, logOf(folder))
  appendFileSync(join(directory, folders[0] ?? '', 'access.log'), 'x'.repeat(bytes))
  const rotation = new SiteLogRotation(directory, new Set(folders), 1_000)
  for (const folder of rotation.full()) rotation.rotate(folder)
  rotation.trim()
}

t.test('missing files are created, and a log keeps its lines', async t => {
  const directory = join(t.testdir(), 'logs')
  const path = join(directory, 'a/access.log')
  t.equal(mendSiteLog(directory, logOf('a')), true)
  t.equal(mendSiteLog(directory, logOf('a')), false)
  t.equal(statSync(path).mode & 0o007, 0, 'others cannot read it')
  writeFileSync(path, 'line\n')
  rmSync(lineFileOf(directory, logOf('a')))
  t.equal(mendSiteLog(directory, logOf('a')), true)
  t.equal(readFileSync(lineFileOf(directory, logOf('a')), 'utf8'), `access_log ${path} ours;\n`)
  t.equal(readFileSync(path, 'utf8'), 'line\n')
})

t.test('a site keeps its newest files within its share', async t => {
  const directory = t.testdir()
  write(directory, ['a'], 199)
  t.strictSame(sizesIn(directory, 'a'), [199])
  for (const bytes of [1, 200, 200, 200, 200]) write(directory, ['a'], bytes)
  t.strictSame(sizesIn(directory, 'a'), [0, 200, 200, 200, 200])
  write(directory, ['a'], 450)
  t.strictSame(sizesIn(directory, 'a'), [0, 450, 200], 'a large file takes the place of several')
  write(directory, ['a'], 5_000)
  t.strictSame(sizesIn(directory, 'a'), [0, 5_000], 'nginx may still write to the newest')
})

t.test("one site's requests delete no lines of another", async t => {
  const directory = t.testdir()
  for (const bytes of [100, 100, 30]) write(directory, ['quiet', 'busy'], bytes)
  for (let turn = 0; turn < 20; turn++) write(directory, ['busy', 'quiet'], 100)
  t.strictSame(sizesIn(directory, 'quiet'), [30, 100, 100])
  t.strictSame(sizesIn(directory, 'busy'), [0, 100, 100, 100, 100])
})

t.test('logs that have ended stay until the space is needed', async t => {
  const directory = t.testdir({ 'lost+found': {} })
  write(directory, ['old'], 150)
  utimesSync(join(directory, 'old/access.log'), 1, 1)
  write(directory, ['recent'], 150)
  for (let turn = 0; turn < 2; turn++) write(directory, ['a'], 200)
  t.strictSame(readdirSync(directory), ['a', 'lost+found', 'old', 'recent'])
  write(directory, ['a'], 200)
  t.strictSame(readdirSync(directory), ['a', 'lost+found', 'recent'])
})
