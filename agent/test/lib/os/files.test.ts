import t from 'tap'
import { freeSpace } from '../../../src/lib/os/files.ts'

t.test('free space is counted in blocks of the file system, not in transfers', async t => {
  const size = { type: 1, bsize: 1024 ** 2, blocks: 1000, bavail: 100 }
  let asked = 0
  const calls = (frsize: object) => ({
    statfs: async () => ({ ...size, ...frsize }),
    blockBytes: async () => {
      asked++
      return 4096
    },
  })
  const expected = { free: 409_600, whole: 4_096_000 }
  t.strictSame(await freeSpace('/a', calls({ frsize: 4096 })), expected)
  t.equal(asked, 0)
  for (const _ of [1, 2]) t.strictSame(await freeSpace('/a', calls({})), expected)
  t.equal(asked, 1, 'Node 20 does not tell it, so another program is asked, once')
})

t.test('free space of this host', async t => {
  const { free, whole } = await freeSpace(t.testdir())
  t.ok(0 < free && free < whole, `${free} of ${whole}`)
})
