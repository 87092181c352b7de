import { jsonFault } from '../../lib/os/json-syntax.ts'
import { nearest } from '../../lib/os/nearest.ts'
import { type Fault, pathText } from './faults.ts'
import { type SettingShape, settingShape, shapeAt } from './settings.ts'

/** Settings as nested plain objects, before validation. */
export type RawSettings = Readonly<Record<string, unknown>>

/** A value that replaces the one of the configuration file. */
export interface Override {
  readonly path: readonly string[]
  readonly value: unknown
  /** The environment variable, or "command line". */
  readonly source: string
}

const PREFIX = 'RAFT_NGINX_'
/** Variables with that prefix that are no settings: the command line, the container and tests read them. */
const OTHER_VARIABLES: readonly string[] = [
  'CLUSTER_CA',
  'CONFIG',
  'CONTEXT',
  'DEV_DIRECTORY',
  'DEV_TOKEN',
  'ENDPOINT',
  'FAIL',
  'MAKE_PEER_SECRET',
  'TOKEN',
  'WRITE_MODE',
]
/** Kubernetes sets such variables for a Service named raft-nginx or raft-nginx-something, in every container. */
const SERVICE_VARIABLE = /(?:^|_)(?:SERVICE_HOST|(?:SERVICE_)?PORT(?:_[A-Z0-9_]+)?)$/

export interface EnvironmentSettings {
  readonly overrides: readonly Override[]
  readonly faults: readonly (Fault & { readonly source: string })[]
  /** variables that are neither settings nor similar to one */
  readonly unknown: readonly string[]
}

/**
 * Reads settings from the environment: `RAFT_NGINX_SERVER__ADDRESS` sets `server.address`; lists are JSON. An empty
 * variable counts as not set: Compose passes one for `${NAME}` if NAME is not set.
 */
export function environmentOverrides(
  env: Readonly<Record<string, string | undefined>>,
): EnvironmentSettings {
  const overrides: Override[] = []
  const faults: (Fault & { source: string })[] = []
  const unknown: string[] = []
  for (const [source, text = ''] of Object.entries(env)) {
    if (!source.startsWith(PREFIX) || text === '') continue
    const name = source.slice(PREFIX.length)
    const path = name.toLowerCase().split('__')
    const shape = shapeAt(path)
    if (shape === null) {
      if (isForeign(name)) continue
      const fault = mistypedVariable(path)
      if (fault === null) unknown.push(source)
      else faults.push({ ...fault, source })
      continue
    }
    const value = parseAs(shape, text)
    if (value === undefined) faults.push({ path, problem: jsonProblem(shape, text), source })
    else overrides.push({ path, value, source })
  }
  return { overrides, faults, unknown }
}

/** A list of names is often written with commas only: then the message has it as JSON. */
function jsonProblem({ items }: SettingShape, text: string): string {
  if (items?.type === 'string' && !/["“”[\]]/.test(text)) {
    const names = text.split(',').map(name => name.trim())
    return `must be JSON: write ${JSON.stringify(names)}`
  }
  const fault = jsonFault(text)
  return `must be JSON; line ${fault?.line}, column ${fault?.column}: ${fault?.problem}`
}

function isForeign(name: string): boolean {
  return OTHER_VARIABLES.includes(name) || SERVICE_VARIABLE.test(name)
}

/** Null if the name is not similar to a setting. Short words often are by chance: TAG is not LOG. */
function mistypedVariable(path: readonly string[]): Fault | null {
  const name = path.join('__')
  const editsMax = Math.max(1, Math.floor(name.length / 4))
  const hint = nearest(name, variables(settingShape(), []), editsMax)
  if (hint === null) return null
  return { path, problem: `is not a setting; did you mean ${PREFIX}${hint.toUpperCase()}?` }
}

function variables(shape: SettingShape, path: readonly string[]): readonly string[] {
  const below = Object.entries(shape.properties ?? {})
  const own = path.length === 0 ? [] : [path.join('__')]
  return [...own, ...below.flatMap(([key, inner]) => variables(inner, [...path, key]))]
}

/** Undefined if a list or an object is not valid JSON. Other invalid text is passed on: the schema reports it. */
function parseAs(shape: SettingShape, text: string): unknown {
  if (shape.type === 'string') return text
  try {
    return JSON.parse(text)
  } catch {
    return shape.type === 'array' || shape.type === 'object' ? undefined : text
  }
}

/** Turns settings given on the command line, shaped like the file, into overrides. */
export function commandLineOverrides(
  raw: RawSettings,
  path: readonly string[] = [],
): readonly Override[] {
  return Object.entries(raw).flatMap(([key, value]) => {
    const here = [...path, key]
    if (value === undefined) return []
    if (isObject(value)) return commandLineOverrides(value, here)
    return [{ path: here, value, source: 'command line' }]
  })
}

/** A copy of `raw` with the overrides applied in order, so that the last one for a path wins. */
export function applyOverrides(raw: RawSettings, overrides: readonly Override[]): RawSettings {
  let merged = raw
  for (const { path, value } of overrides) merged = replaced(merged, path, value)
  return merged
}

function replaced(raw: RawSettings, path: readonly string[], value: unknown): RawSettings {
  const [key, ...rest] = path
  if (key === undefined) return raw
  if (rest.length === 0) return { ...raw, [key]: value }
  const inner = raw[key]
  return { ...raw, [key]: replaced(isObject(inner) ? inner : {}, rest, value) }
}

/** Where the value at `path` comes from: the last override that covers it, otherwise the file. */
export function sourceOf(
  path: readonly PropertyKey[],
  overrides: readonly Override[],
  file: string,
): string {
  const text = pathText(path)
  const covers = (given: string) =>
    text === given || text.startsWith(`${given}.`) || text.startsWith(`${given}[`)
  return overrides.findLast(given => covers(pathText(given.path)))?.source ?? file
}

export function isObject(value: unknown): value is RawSettings {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}
