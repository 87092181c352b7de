/** The npm package leaves out the libraries that the build bundles. These tests keep it from leaving out too much. */

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { ROOT } from '../../../scripts/lib/layout.ts'
import { DRIVERS } from '../../../scripts/packaging/libraries.ts'
import { filesIn } from '../../../scripts/packaging/program-files.ts'

const read = (file: string): string => readFileSync(join(ROOT, file), 'utf8')
const { dependencies } = JSON.parse(read('package.json'))

/** The packages that these files import, and that an installation lacks. */
function missingIn(files: readonly string[]): string[] {
  const imports = files.flatMap(file => [
    ...read(file).matchAll(/ from '((?:@[\w-]+\/)?[\w-]+)['/]/g),
  ])
  const names = new Set(imports.map(([, name]) => name))
  return [...names].filter(name => !name.startsWith('raft-nginx') && !(name in dependencies))
}

t.test('an installation has what the program loads', async t => {
  for (const name of [...DRIVERS, 'esbuild', 'hono']) t.ok(dependencies[name], name)
})

t.test('and what the manual and the examples import', async t => {
  const folders = ['agent/docs/guide', 'agent/docs/topics', 'agent/examples']
  const files = folders.flatMap(folder => filesIn(ROOT, folder))
  t.strictSame(missingIn(files), ['drizzle-orm'], 'readers install Drizzle themselves')
})
