/** Checks that `agent/docs/reference/configuration.md` describes every setting, with its default. */

import { readFileSync } from 'node:fs'
import t from 'tap'
import { settingShape } from '../../src/platform/settings/settings.ts'

/** The part of the JSON schema that the page repeats. */
interface Shape {
  readonly default?: unknown
  readonly required?: readonly string[]
  readonly properties?: Readonly<Record<string, Shape>>
  readonly items?: Shape
}

/** What the second column of the page says: a default, `required`, or `none`. */
type Defaults = Readonly<Record<string, string>>

function defaultsOf({ properties = {}, required = [] }: Shape, parent = ''): Defaults {
  const found: Record<string, string> = {}
  for (const [key, shape] of Object.entries(properties)) {
    const path = parent + key
    const text = typeof shape.default === 'string' ? shape.default : JSON.stringify(shape.default)
    // `log`, `server` and others only group settings: they have the default {}.
    if (text !== '{}') found[path] = text ?? (required.includes(key) ? 'required' : 'none')
    Object.assign(found, defaultsOf(shape, `${path}.`))
    if (shape.items !== undefined) Object.assign(found, defaultsOf(shape.items, `${path}[].`))
  }
  return found
}

function defaultsOnPage(): Defaults {
  const page = new URL('../../docs/reference/configuration.md', import.meta.url)
  const rows = readFileSync(page, 'utf8').matchAll(/^\| `([a-z][^`]*)` \| ([^|]+) \| \S/gm)
  const cells = [...rows].map(([, setting = '', cell = '']) => {
    return [setting, /^`([^`]+)`/.exec(cell)?.[1] ?? cell] as const
  })
  t.equal(new Set(cells.map(([setting]) => setting)).size, cells.length, 'no setting stands twice')
  return Object.fromEntries(cells)
}

t.test('configuration.md lists every setting with its default', async t => {
  const expected = defaultsOf(settingShape() as Shape)
  t.match(expected, { cluster_name: 'raft-nginx', 'nodes[].id': 'required', 'log.log_dir': 'none' })
  t.strictSame(defaultsOnPage(), expected)
})
