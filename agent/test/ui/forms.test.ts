import t from 'tap'
import { z } from 'zod'
import { RULE_KINDS } from '../../src/main/rule-kinds.ts'
import type { BackendStatus } from '../../src/sites/model/pools/api-types.ts'
import { siteSpec } from '../../src/sites/model/sites/site.ts'
import { faultsOf } from '../../ui/forms/faults.ts'
import { fieldsOf, placedFields, type Section } from '../../ui/forms/fields.ts'
import { CANARY_FORM, POOL_FORM } from '../../ui/pools/forms.ts'
import { backendsCondition } from '../../ui/pools/health.ts'
import { RULE_FORMS } from '../../ui/rules/kind-forms.ts'
import { siteSections, specOf, valuesOf } from '../../ui/sites/site-fields.ts'
import { WHOLE_SITE } from './samples.ts'

interface JsonSchema {
  readonly properties?: Readonly<Record<string, JsonSchema>>
  readonly items?: JsonSchema
}

function pathsOfSchema({ properties, items }: JsonSchema, path = ''): string[] {
  const inner = Object.entries(properties ?? items?.properties ?? {})
  if (inner.length === 0) return [path]
  return inner.flatMap(([name, schema]) => pathsOfSchema(schema, path ? `${path}.${name}` : name))
}

function pathsOfForm(sections: readonly Section[]): string[] {
  return fieldsOf(sections).flatMap(({ path, row }) =>
    row ? pathsOfForm(row.sections).map(inner => `${path}.${inner}`) : path,
  )
}

t.test(
  'the form of a site has every field of a spec, and gives back what it was given',
  async t => {
    const inForm = pathsOfForm(siteSections(true))
    const inSpec = pathsOfSchema(z.toJSONSchema(siteSpec, { io: 'input' }) as JsonSchema)
    t.strictSame(
      inSpec.filter(path => !inForm.includes(path)),
      [],
    )
    for (const spec of [WHOLE_SITE, { to: [] }, { paths: [{ path: '/a', pool: 'a' }] }])
      t.strictSame(specOf(valuesOf(spec)), spec)
    const redirected = {
      ...valuesOf({ to: ['a:1'], check: '/' }),
      target: 'redirect',
      redirect: '/',
    }
    t.strictSame(specOf(redirected), { redirect: '/' }, 'fields that are not shown are not sent')
  },
)

t.test('each kind of rule that people write has a form', async t => {
  const withForm = [...RULE_FORMS, POOL_FORM, CANARY_FORM].map(({ kind }) => kind)
  const without = RULE_KINDS.map(({ name }) => name).filter(name => !withForm.includes(name))
  t.strictSame(without.sort(), ['gateway', 'group', 'health', 'registered', 'site'])
})

t.test("the API's errors stand at their fields", async t => {
  const fields = placedFields(siteSections(true), valuesOf(WHOLE_SITE))
  const placed = (errors: Record<string, string>) => {
    const list = Object.entries(errors).map(([field, message]) => ({ field, message }))
    return Object.fromEntries(faultsOf('the whole', list, fields))
  }
  t.strictSame(placed({ 'paths.0.to.1': 'is no server; give one', 'limits.0.rate': 'too high' }), {
    'paths.0.to': 'Is no server; give one',
    'limits.0.rate': 'Too high',
  })
  t.strictSame(placed({ 'headers.X-Empty': 'is no name' }), { headers: '"X-Empty": is no name' })
  t.strictSame(placed({ index: 'is old', reason: 'x' }), { '': 'The whole', reason: 'X' })
  t.strictSame(placed({}), { '': 'The whole' })
})

t.test('a pool is green only if a server is up and healthy, and none fails', async t => {
  const toneOf = (...servers: [BackendStatus['state'], boolean | null][]) =>
    backendsCondition(servers.map(([state, healthy]) => ({ state, healthy }))).tone
  t.equal(toneOf(['up', true], ['drain', false]), 'good')
  t.equal(toneOf(['up', true], ['up', false]), 'warn')
  t.equal(toneOf(['up', false], ['drain', true]), 'bad')
  t.equal(toneOf(['drain', true]), 'bad')
  t.equal(toneOf(), 'bad')
  t.equal(toneOf(['up', null]), 'idle')
})
