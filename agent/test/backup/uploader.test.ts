import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import t from 'tap'
import { UploaderProcess } from '../../src/backup/schedule/uploader.ts'

t.test('a task that hangs ends its process, and the next task gets a new one', async t => {
  const path = t.testdir()
  const access = { place: { kind: 'directory', path } }
  const target = { access, series: 'a/', recipient: '', share: null }
  const uploader = new UploaderProcess(true)
  t.teardown(() => uploader.close())
  // Opening a pipe without a writer blocks, like a network file system that hangs.
  const pipe = join(path, 'pipe')
  execFileSync('mkfifo', [pipe])

  await t.rejects(uploader.run('putFull', 20_000, target, {}, join(path, 'none')), /is damaged/)
  await t.rejects(uploader.run('putFull', 600, target, {}, pipe), {
    message: /^the storage has not responded in 1 s$/,
  })
  t.strictSame(await uploader.run('list', 20_000, target), [])
  const running = uploader.run('putFull', 20_000, target, {}, pipe)
  uploader.close()
  await t.rejects(running, { message: /^this node no longer makes the backups$/ })
})
