/** Finds the mistakes in the definition of a state machine with a database. Authors write JavaScript too. */
import { kindOf, quote } from '../bad-value.ts'
import { checkForVisitors } from '../contract/caller.ts'
import type { Schema } from '../definition.ts'
import {
  badDefinition,
  checkName,
  type Handler,
  type Operations,
  operationsOf,
  type Table,
} from '../operations.ts'
import type { AssetContents } from './assets.ts'
import type { DatabaseDefinition } from './definition.ts'

export type AnyDatabaseDefinition = DatabaseDefinition<
  Table<Schema>,
  Table<Handler>,
  Table<Handler>,
  unknown
>

const ACTION_MS_DEFAULT = 30_000
const ACTION_MS_MAX = 600_000

const FIELDS = [
  'name',
  'migrations',
  'assets',
  'fallback',
  'schemas',
  'public',
  'authenticate',
  'commands',
  'queries',
  'actions',
  'actionTimeoutMs',
  'routes',
  'samples',
]

/** @throws TypeError that names the mistake */
export function checkedOperations(definition: AnyDatabaseDefinition): Operations {
  checkFields(definition)
  const { actions = {}, routes } = definition
  const operations = operationsOf(definition)
  for (const [name, action] of Object.entries(actions)) {
    checkName('action', name)
    const other = operations.get(name)
    if (other) throw badDefinition(`${name} is both an action and a ${other.kind}`)
    if (typeof action !== 'function')
      throw badDefinition(`the action ${name} must be a function, but is ${kindOf(action)}`)
  }
  const isPath = (name: string): boolean => routes !== undefined && name.startsWith('/')
  checkForVisitors(definition, name => operations.has(name) || isPath(name))
  const pattern = definition.public?.find(name => /[:*]/.test(name))
  if (pattern !== undefined)
    throw badDefinition(
      `public has the pattern ${quote(pattern)}; name only the start of the paths, such as "/" or "/hooks"`,
    )
  return operations
}

export function actionTimeoutOf({
  actionTimeoutMs: ms = ACTION_MS_DEFAULT,
}: AnyDatabaseDefinition): number {
  if (typeof ms === 'number' && ms >= 1 && ms <= ACTION_MS_MAX) return ms
  const given = typeof ms === 'number' ? ms : kindOf(ms)
  throw badDefinition(
    `actionTimeoutMs must be a number of milliseconds from 1 to ${ACTION_MS_MAX}, but is ${given}`,
  )
}

/** @param found the files of the folder that the source names. @returns null if the machine has no assets */
export function checkedAssets(
  { assets }: AnyDatabaseDefinition,
  found: AssetContents | undefined,
): AssetContents | null {
  if (assets === undefined) return null
  if (assets instanceof URL && found !== undefined) return found
  throw badDefinition(
    "the folder of the assets was not found; write exactly assets: new URL('./FOLDER', import.meta.url) inside defineMachine({…})",
  )
}

/** @param files is empty in `test()` before the page is built */
export function checkedFallback(
  { fallback }: AnyDatabaseDefinition,
  files: AssetContents | null,
): string | undefined {
  if (fallback === undefined) return undefined
  if (typeof fallback !== 'string' || !fallback.startsWith('/')) {
    const given = typeof fallback === 'string' ? quote(fallback) : kindOf(fallback)
    throw badDefinition(`fallback must be a path such as "/index.html", but is ${given}`)
  }
  if (files === null) throw badDefinition('fallback needs assets, the folder that has its file')
  const isFallback = (name: string): boolean => `/${name}`.normalize() === fallback.normalize()
  if (files.size === 0 || [...files.keys()].some(isFallback)) return fallback
  throw badDefinition(
    `fallback is ${quote(fallback)}, but assets has no such file; the path begins in that folder, as "/index.html" does`,
  )
}

function checkFields(definition: AnyDatabaseDefinition): void {
  const { name, routes } = definition
  const unknown = Object.keys(definition).find(field => !FIELDS.includes(field))
  if (unknown === 'state')
    throw badDefinition('a state machine has either migrations or state, not both')
  if (unknown !== undefined)
    throw badDefinition(`${quote(unknown)} is unknown; the fields are ${FIELDS.join(', ')}`)
  if (typeof name !== 'string' || !/^[a-z0-9-]{1,32}$/.test(name))
    throw badDefinition(
      `the name ${JSON.stringify(name)} must have 1 to 32 characters of a-z, 0-9 and "-"`,
    )
  if (routes !== undefined && typeof routes !== 'function')
    throw badDefinition('routes must be a function, such as ({ commands }) => new Hono()')
}
