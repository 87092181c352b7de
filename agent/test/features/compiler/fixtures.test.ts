/**
 * Each `fixtures/NAME.yaml` describes sites, rules and a host. `NAME.conf` beside it is the nginx configuration that the compiler
 * generates for them. After an intended change, run `npm run fixtures` and read the diff.
 */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { renderFixture } from './render-fixture.ts'

const FOLDER = join(import.meta.dirname, 'fixtures')
const isUpdate = process.argv.includes('--update')
const files = readdirSync(FOLDER)

for (const input of files.filter(name => name.endsWith('.yaml'))) {
  t.test(input, async t => {
    const output = join(FOLDER, input.replace(/\.yaml$/, '.conf'))
    const generated = renderFixture(readFileSync(join(FOLDER, input), 'utf8'))
    if (isUpdate) writeFileSync(output, generated)
    t.equal(generated, readFileSync(output, 'utf8'), 'matches; "npm run fixtures" updates it')
  })
}

t.test('every output has an input', async t => {
  const outputs = files.filter(name => name.endsWith('.conf'))
  t.strictSame(
    outputs.filter(name => !files.includes(name.replace(/\.conf$/, '.yaml'))),
    [],
  )
})
