// tier: rest

import { lstatSync, readdirSync, readFileSync, readlinkSync } from 'node:fs'
import { basename, join } from 'node:path'
import t from 'tap'
import type { LinkPaths } from '../../../src/nginx/mirrored-test.ts'
import { PLAIN_SURROUNDINGS } from '../../../src/sites/compiler/operator/surroundings.ts'
import { Generations, MAIN, NO_PART } from '../../../src/sites/compiler/process/generations.ts'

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

t.test('a changed certificate creates one folder and one link', async t => {
  const folder = t.testdir()
  const mainFile = join(folder, 'nginx.conf')
  const paths = { mainFile, linkName: 'link', workDirectory: folder } as LinkPaths
  const generations = new Generations(paths, () => {})
  const pathOf = (site: string): string => join(folder, 'link/certificates', site)
  /** @returns the inodes of the sites' links */
  const install = (id: string, folders: Record<string, string>): number[] => {
    const part = { digest: id, key: id, http: '', folders }
    const pems = Object.entries(folders).map(
      ([site, text]) => [`certificates/${site}/tls.pem`, text] as const,
    )
    const rest = { index: 1, testKey: '', servers: [], bytes: 0 }
    const description = { ...rest, id, part, surroundings: PLAIN_SURROUNDINGS }
    const files = new Map([[MAIN, '']])
    generations.writePart(part, new Map(pems))
    generations.link(generations.write(description, files), description, files)
    return Object.keys(folders).map(site => lstatSync(pathOf(site)).ino)
  }
  generations.open()
  const before = install('a', { shop: 'one', blog: 'two' })
  const after = install('b', { shop: 'one', blog: 'three' })
  t.same(
    after.map(inode => before.includes(inode)),
    [true, false],
  )
  generations.prune([], -1_000)
  t.same(readdirSync(join(folder, 'folders')).sort(), ['one', 'three'])
  const pemOf = (site: string): string => readFileSync(join(pathOf(site), 'tls.pem'), 'utf8')
  t.same(['shop', 'blog'].map(pemOf), ['one', 'three'], 'the links outlast the earlier generation')
})
