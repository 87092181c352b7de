// tier: long

/** What holds for every option in the table of sites. Each goes with its `example` through flags, file, form and renderer. */

import { hash } from 'node:crypto'
import t from 'tap'
import { stringify } from 'yaml'
import { z } from 'zod'
import { RULE_KINDS } from '../../../src/main/rule-kinds.ts'
import { readEntries } from '../../../src/sites/apply/file/entries.ts'
import { fileSections } from '../../../src/sites/apply/file/sections.ts'
import { listedOptions } from '../../../src/sites/explain/site-steps.ts'
import { changeLines } from '../../../src/sites/model/sites/command-words.ts'
import { resolveLocations } from '../../../src/sites/model/sites/locations.ts'
import { valueAt } from '../../../src/sites/model/sites/options/option.ts'
import {
  FIELDS,
  FLAGS,
  GROUPS,
  OPTIONS,
  TARGETS,
  VALUE_FIELDS,
} from '../../../src/sites/model/sites/options/table.ts'
import { type Site, type SiteSpec, siteSchema } from '../../../src/sites/model/sites/site.ts'
import { BadSite, parseSpec, planSite } from '../../../src/sites/site/changes.ts'
import { newPartsOf, serverBlockHash } from '../../../src/sites/site/kind.ts'
import { requiredSiteRights } from '../../../src/sites/site/rights.ts'
import { withValue } from '../../../ui/forms/fields.ts'
import { specOf, valuesOf } from '../../../ui/sites/site-fields.ts'
import { renderFixture } from '../compiler/render-fixture.ts'
import { afterEqualCommand, afterFlags } from './flags.ts'
import { examplesOf } from './option-examples.ts'

t.setTimeout(180_000)

const NAME = 'shop.example'
const SECTIONS = fileSections(RULE_KINDS)

/** The options that act elsewhere than in the generated configuration. */
const NOT_RENDERED: Readonly<Record<string, string>> = {
  'acme.directory': 'orders the certificate',
  'acme.ca': 'orders the certificate',
  'acme.email': 'orders the certificate',
  'acme.dns': 'orders the certificate',
  check: 'the agents run it',
  checkPort: 'the agents run it',
  slowStart: 'the agents raise the weight',
  expires: 'the leader removes the site',
  reason: 'a note',
  group: 'selects the gateways before they render',
}

/** In the order of the stored JSON, whose hash is the site's version on gateways of all releases. */
const STORED_BY_12 = {
  site: 'off dryRun expires reason group applied aliases tls acme keepHttp pool protocol serverTls redirect status keepPath directory fallback access headers requestHeaders bodySize timeout connectTimeout compress cache limits maintenance paths',
  'paths.0':
    'path exact strip pool protocol serverTls redirect status keepPath directory fallback access headers requestHeaders bodySize timeout connectTimeout compress cache',
  acme: 'directory ca email dns',
  serverTls: 'name ca verify',
  access: 'allow deny users service',
  'access.service': 'url headers signIn',
  maintenance: 'on page except',
}

async function fromFile(text: string): Promise<unknown> {
  const { entries, mistakes } = await readEntries(text, SECTIONS)
  return mistakes.length > 0 ? mistakes : entries[0]?.fields
}

function digest(text: string): string {
  return hash('sha256', text).slice(0, 16)
}

function stored(spec: SiteSpec): Site {
  return planSite(NAME, spec, () => new Map()).site ?? {}
}

function rendered(spec: SiteSpec): string {
  const rules = { 'pool/web': { servers: [{ address: '10.0.2.8:80' }] } }
  const text = renderFixture(JSON.stringify({ sites: { [NAME]: spec }, rules }))
  // A site's version changes with any stored field, also with one that no renderer reads.
  return text.replaceAll(serverBlockHash(stored(spec)), '')
}

for (const field of VALUE_FIELDS) {
  const { path, option, top } = field
  for (const { level, spec, without } of examplesOf(field)) {
    t.test(`${path} on a ${level}`, async t => {
      t.strictSame(parseSpec(spec), spec, 'the example is valid, and in its stored spelling')
      t.strictSame(await fromFile(stringify({ sites: { [NAME]: spec } })), spec, 'file')
      t.strictSame(specOf(valuesOf(spec)), spec, 'form')
      t.not(changeLines(without, spec).length, 0, 'previews and the history show it')
      // The command asks for a password.
      if (path === 'access.passwords') return
      t.strictSame(afterEqualCommand({}, spec), spec, 'the equal command makes it')
      t.strictSame(afterEqualCommand(without, spec), spec, 'adds it')
      t.strictSame(afterEqualCommand(spec, without), without, 'and removes it')
      const isRendered = rendered(spec) !== rendered(without)
      t.equal(isRendered, !(path in NOT_RENDERED), 'a file in sites/site/render reads it')
      if (option.since !== undefined) {
        const what = `the setting ${path}`
        t.ok(
          newPartsOf(spec).some(part => part.what === what),
          'it waits for its feature level',
        )
      }
      const needs = requiredSiteRights(stored(spec)).map(({ what }) => what)
      for (const what of [option.admin?.(option.example, digest) || []].flat())
        t.ok(needs.includes(what), `${what} needs an administrator`)
      if (level === 'site' && top.scope !== 'site' && top.isStored) {
        const [, inner] = resolveLocations({ ...stored(spec), paths: [{ path: '/inner' }] })
        t.strictSame(valueAt(inner ?? {}, path), option.example, 'a path inherits it')
      }
    })
  }
}

t.test('an invalid value of any option is refused in plain words', async t => {
  const wrong = ['', 'x y', 'x'.repeat(70_000), -1, 1.5, true, null, [], [''], [1], {}, { '': 1 }]
  const tooMany = Array.from({ length: 1_001 }, () => 'x')
  const unclear = new Set<string>()
  for (const { path } of VALUE_FIELDS) {
    for (const value of [...wrong, tooMany]) {
      try {
        parseSpec(withValue({}, path, value))
      } catch (error) {
        if (!(error instanceof BadSite)) throw error
        const { errors } = error
        if (
          errors.some(({ message }) => /Invalid|Too |expected|not valid|wrong form/.test(message))
        )
          unclear.add(error.message.slice(0, 200))
      }
    }
  }
  t.strictSame([...unclear], [])
})

t.test('the declarations fit together', async t => {
  const names = GROUPS.flatMap(({ options }) => Object.keys(options))
  t.strictSame(names, [...OPTIONS.keys()], 'no two options have one name')
  const flagged = VALUE_FIELDS.filter(({ option }) => option.flag !== null)
  t.strictSame(flagged, [...FLAGS.values()], 'no two have one flag')
  for (const { path, option } of flagged) {
    const takesSeveral = option.type.kind === 'list' || option.type.kind === 'map'
    t.equal(option.flag?.endsWith('...>'), takesSeveral, `${path}: a list or a map has <NAME...>`)
  }
  for (const { path, option, parents } of FIELDS) {
    const { scope, targets, merge } = option
    t.equal(scope === undefined, parents.length > 0, `${path}: only the outermost has a scope`)
    if (merge) t.equal(scope, 'inherited', `${path} has merge`)
    if (targets === undefined) continue
    t.ok(scope === 'target' || scope === 'path', `${path} has targets`)
    t.strictSame(
      targets.filter(name => !TARGETS.includes(name) && name !== 'php'),
      [],
      `${path}: its targets exist`,
    )
  }
})

t.test('the fields that 1.2.0 has stored keep their order', async t => {
  const json = z.toJSONSchema(siteSchema, { io: 'input' })
  const namesIn = (schema: unknown, stored: string): string =>
    Object.keys(valueAt(schema as object, 'properties') as object)
      .filter(name => stored.split(' ').includes(name))
      .join(' ')
  const { site, 'paths.0': path, ...objects } = STORED_BY_12
  t.equal(namesIn(json, site), site)
  t.equal(namesIn(valueAt(json, 'properties.paths.items'), path), path)
  for (const [name, fields] of Object.entries(objects))
    t.equal(namesIn(valueAt(json, name.replace(/\w+/g, 'properties.$&')), fields), fields, name)
})

t.test('explain lists the options of a location, without secrets', async t => {
  const site: Site = {
    pool: 'web',
    tls: 'off',
    bodySize: '20m',
    requestHeaders: { 'X-Api-Key': 'secret' },
    paths: [{ path: '/a', bodySize: '1g', compress: false }],
  }
  t.strictSame(
    resolveLocations(site).map(location => listedOptions(site, location).join(', ')),
    [
      'request-header:X-Api-Key (hidden), body-size 20m',
      'request-header:X-Api-Key (hidden), body-size 1g, compress off',
    ],
  )
})

t.test('flags, files and the form read what people type alike', async t => {
  const to = ['10.0.0.8:80']
  for (const [flag, field, typed, value] of [
    ['--body-size', 'bodySize', '20M', '20m'],
    ['--body-size', 'bodySize', '1 GiB', '1g'],
    ['--server-timeout', 'timeout', '90', '90s'],
    ['--slow-start', 'slowStart', '1M', '1m'],
    ['--cache', 'cache', '600', '600s'],
    ['--cache', 'cache', 'yes', true],
    ['--check', 'check', 'Off', false],
    ['--compress', 'compress', 'no', false],
    ['--protocol', 'protocol', 'gRPC', 'grpc'],
    ['--tls', 'tls', 'ACME', 'acme'],
    ['--until', 'expires', '2999-01-31 12:00:30Z', '2999-01-31T12:00:30Z'],
    ['--until', 'expires', '2999-01-31 12:00 +01:00', '2999-01-31T12:00:00+01:00'],
    ['--backup', 'backup', 'a:1, b:2', ['a:1', 'b:2']],
  ] as const) {
    const spec = { to, [field]: value }
    t.strictSame(afterFlags({ to }, [flag, typed]), spec, `${flag} ${typed}`)
    t.strictSame(await fromFile(`sites:\n  ${NAME}:\n    to: ${to}\n    ${field}: ${typed}`), spec)
  }
  t.strictSame(specOf({ target: 'to', to, bodySize: '20MB' }), { to, bodySize: '20m' })
  const file = [
    'sites:',
    `  ${NAME}:`,
    '    to: none',
    '    limits: 10/min',
    '    headers:',
    '      Content-Security-Policy: >',
    "        default-src 'self';",
    '        img-src *',
    '    paths: [{ path: /old, redirect: other.example/new }]',
    '',
  ]
  t.strictSame(await fromFile(file.join('\n')), {
    to: [],
    limits: [{ rate: '10/m' }],
    headers: { 'Content-Security-Policy': "default-src 'self'; img-src *" },
    paths: [{ path: '/old', redirect: 'https://other.example/new' }],
  })
  t.match(await fromFile(`sites: { ${NAME}: { to: ${to}, access: { deny: "" } } }`), [
    { text: 'access.deny' },
  ])
})
