// tier: rest

/**
 * Each `fixtures/NAME.yaml` describes sites, rules and a host. `NAME.conf` beside it is the nginx configuration that the compiler
 * generates for them. After an intended change, run `npm run fixtures` and read the diff.
 */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { readTemplates } from '../../../src/nginx/render/gather.ts'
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

// nginx accepts a second definition without a warning, and the last one counts for all servers.
t.test('sites define no variable that the rules or the snippets define', async t => {
  const generated = files
    .filter(name => name.endsWith('.conf'))
    .flatMap(name => readFileSync(join(FOLDER, name), 'utf8').split(/^### /m))
  const isOfSites = (text: string) => /^(?:site|defaults)/.test(text)
  const ofSites = definedIn(generated.filter(isOfSites))
  const others = generated.filter(text => !isOfSites(text))
  const ofOthers = definedIn([...others, ...readTemplates().values()])
  t.ok(ofSites.has('rn_dollar') && ofOthers.has('rn_fwd_for'), 'finds definitions')
  // Whoever needs a dollar sign defines this one, always alike.
  const twice = [...ofSites].filter(name => ofOthers.has(name) && name !== 'rn_dollar')
  // This one has a default for gateways without sites, which must come before the generated files.
  t.strictSame(twice, ['rn_has_module'])
  const withDefault = [...readTemplates().values()].filter(text =>
    definedIn([text]).has('rn_has_module'),
  )
  t.equal(withDefault.length, 1)
  t.match(withDefault[0], /^map "" \$rn_has_module \{ \}$.*^include \S+\/rules-http\.conf;$/ms)
})

// nginx refuses a configuration with an unknown variable.
t.test('each private variable that is used is also defined', async t => {
  const ofSnippets = definedIn([...readTemplates().values()])
  for (const name of files.filter(name => name.endsWith('.conf'))) {
    const text = readFileSync(join(FOLDER, name), 'utf8')
    const namesOf = (pattern: RegExp) => new Set(text.match(pattern))
    const assigned = namesOf(/(?<=set \$|\?<)rn_\w+/g)
    const defined = new Set([...ofSnippets, ...definedIn([text]), ...assigned])
    const unknown = [...namesOf(/(?<=\$\{?)rn_\w+/g)].filter(each => !defined.has(each))
    t.strictSame(unknown, [], name)
  }
})

function definedIn(texts: readonly string[]): Set<string> {
  const definition = /^ *(?:(?:map|geo|split_clients) .*?\$(\w+) \{|js_(?:var|set) \$(\w+))/gm
  const found = texts.flatMap(text => [...text.matchAll(definition)])
  return new Set(found.map(([, ofTable, ofScript]) => ofTable ?? ofScript ?? ''))
}
