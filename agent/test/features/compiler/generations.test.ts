import { readlinkSync } from 'node:fs'
import { basename, join } from 'node:path'
import t from 'tap'
import { PLAIN_SURROUNDINGS } from '../../../src/compiler/operator/surroundings.ts'
import { Generations, MAIN, NO_PART } from '../../../src/compiler/process/generations.ts'
import type { LinkPaths } from '../../../src/nginx/mirrored-test.ts'

t.test('`current` follows the link after a crash between the two', async t => {
  const folder = t.testdir()
  const paths = {
    mainFile: join(folder, 'nginx.conf'),
    linkName: 'link',
    workDirectory: folder,
  } as LinkPaths
  let crashes = false
  const generations = new Generations(paths, point => {
    if (crashes && point === 'linked') throw new Error('crash')
  })
  const install = (id: string): void => {
    const rest = { index: 1, testKey: '', servers: [], bytes: 0, part: NO_PART }
    const description = { ...rest, id, surroundings: PLAIN_SURROUNDINGS }
    const files = new Map([[MAIN, '']])
    generations.link(generations.write(description, files), description, files)
  }
  const current = (): string => basename(readlinkSync(join(folder, 'current')))
  generations.open()
  install('a')
  crashes = true
  t.throws(() => install('b'), /crash/)
  generations.prune([], -1_000)
  t.strictSame([current(), generations.all.length], ['1-a', 2], 'its generation is kept')
  new Generations(paths, () => {}).open()
  t.equal(current(), '2-b')
})
