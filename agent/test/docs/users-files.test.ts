/** The README and the guide have users write files into the clone. `scripts/test` must pass afterwards. */

import { spawnSync } from 'node:child_process'
import { cpSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import t from 'tap'
import { ROOT } from '../../../scripts/lib/layout.ts'
import { temporaryDirectory } from '../whole-cluster/harness.ts'

const GUIDE = 'agent/docs/guide'
/** The target of a redirection in a shell command. */
const WRITTEN = /(?<= >>? )\w[\w/-]*\.[\w.]+/g

t.test("the linter checks the project's files, and none of the user's", async t => {
  const pages = ['README.md', ...readdirSync(join(ROOT, GUIDE)).map(name => join(GUIDE, name))]
  const users = pages.flatMap(page => readFileSync(join(ROOT, page), 'utf8').match(WRITTEN) ?? [])
  t.ok(users.some(file => /\.(?:mjs|ts)$/.test(file)))
  const own = ['agent/src/a.ts', 'knip.json', 'nginx/a.js', 'njs/src/a.ts', 'scripts/a.ts']

  const clone = temporaryDirectory(t)
  for (const part of ['.biome.jsonc', 'scripts/lint'])
    cpSync(join(ROOT, part), join(clone, part), { recursive: true })
  for (const file of [...users, ...own]) {
    mkdirSync(dirname(join(clone, file)), { recursive: true })
    writeFileSync(join(clone, file), '<{ not valid')
  }
  const biome = join(ROOT, 'node_modules/.bin/biome')
  const args = ['check', '--reporter=github', '.']
  const { stdout } = spawnSync(biome, args, { cwd: clone, encoding: 'utf8' })
  const named = new Set(stdout.replaceAll(`${clone}/`, '').match(/(?<=,file=)[^,]+/g))
  t.strictSame([...named].sort(), own)
})
