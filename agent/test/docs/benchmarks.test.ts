// tier: rest

/** Checks the generated tables of `agent/docs/reference/benchmarks.md`, and the figures that the READMEs take from them. */

import { execFileSync } from 'node:child_process'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import {
  blocksOf,
  excerptOf,
  MANUAL_PAGE,
  requireCommittedProduct,
} from '../../../scripts/benchmark/figures.ts'
import { READMES, versionsOf, withReadmeFigures } from '../../../scripts/benchmark/readme.ts'

const BLOCKS = blocksOf(readFileSync(MANUAL_PAGE, 'utf8'))

t.test('each block has a table, and names its version', async t => {
  t.ok(BLOCKS.size > 0)
  for (const [command, block] of BLOCKS) {
    t.match(block, /^\|[\s\S]+\|\n\n.*\nraft-nginx \d+\.\d+\.\d+ · /, command)
    t.equal(block, excerptOf(block), 'as a run writes it')
  }
})

t.test('the READMEs have the figures of the manual', async t => {
  for (const file of READMES) {
    const readme = readFileSync(file, 'utf8')
    const stale = readme.replace(/\d+ MiB \|$/m, '1 MiB |')
    t.not(stale, readme)
    t.equal(withReadmeFigures(stale, BLOCKS), readme, file)
    t.throws(() => withReadmeFigures(readme, new Map()), /lacks "writes\/s, 100 bytes"/)
  }
})

t.test('all figures of the READMEs were measured on one version', async t => {
  t.match(versionsOf(BLOCKS).join(), /^[\d.]+$/)
})

t.test(
  'an excerpt has the first table without targets and empty columns, and the set-up',
  async t => {
    const first =
      '| load | rate | ratio | must | |\n|-|-|-|-|-|\n| reads | | 2.9 | ≥ 3.5 | **missed** |'
    const excerpt = excerptOf(`${first}\n\n| second | table |\n\n2 cores\n`)
    t.equal(excerpt, '| load  | ratio |\n| ----- | ----: |\n| reads |   2.9 |\n\n2 cores')
  },
)

t.test('tables are written beside changed pages, but not for changed source', async t => {
  const root = t.testdir({ 'README.md': 'changed' })
  execFileSync('git', ['init', '--quiet', root])
  t.doesNotThrow(() => requireCommittedProduct(root))
  mkdirSync(join(root, 'nginx'))
  writeFileSync(join(root, 'nginx/nginx.conf'), '')
  t.throws(() => requireCommittedProduct(root), /commit these changes.*\n.*nginx/)
})
