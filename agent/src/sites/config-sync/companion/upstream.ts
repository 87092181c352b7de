/**
 * Turns the value of a config sync key `upstreams/NAME.json` into an nginx `upstream` block, or
 * says what is wrong with it. For example, `["10.0.0.1:80"]` in `upstreams/app.json` becomes:
 *
 *     upstream app {
 *         server 10.0.0.1:80;
 *     }
 */

import { z } from 'zod'
import { jsonFault } from '../../../lib/os/json-syntax.ts'
import { requireShallowJson } from '../../../lib/pure/nesting.ts'

/**
 * A host name or IP address with an optional port, or a unix socket. The pattern allows no
 * character that is special in nginx's syntax.
 */
const ADDRESS =
  /^(?:unix:\/[A-Za-z0-9._/@-]{1,100}|(?:[A-Za-z0-9._-]{1,253}|\[[0-9A-Fa-f:.]+\])(?::[0-9]{1,5})?)$/
const DURATION = /^[0-9]{1,6}(?:ms|s|m|h)?$/

const count = z.int().min(0).max(1_000_000)
const server = z.strictObject({
  server: z.string().regex(ADDRESS),
  weight: z.int().min(1).max(65_535).optional(),
  max_conns: count.optional(),
  max_fails: count.optional(),
  fail_timeout: z.string().regex(DURATION).optional(),
  backup: z.boolean().optional(),
  down: z.boolean().optional(),
})
const entry = z.union([z.string().regex(ADDRESS), server])
const upstream = z.strictObject({
  servers: z.array(entry).max(1_000),
  method: z.enum(['least_conn', 'ip_hash', 'random']).optional(),
  keepalive: z.int().min(1).max(65_535).optional(),
})
const upstreamValue = z.union([z.array(entry).max(1_000), upstream])

const REQUIREMENT = 'must be a JSON list of servers such as ["10.0.0.1:80"]'

/**
 * The placeholder for an empty list, since an upstream needs at least one server. nginx then
 * responds to requests for that upstream with 502.
 */
const NO_SERVER = '127.0.0.1:9 down'

/**
 * Returns the text of the block, or the fault in the JSON.
 * @param json `["10.0.0.1:80", {"server": "10.0.0.2:80", "weight": 2}]`, or an object with
 * `servers`, `method` and `keepalive`
 */
export function upstreamBlock(
  name: string,
  json: string,
): { readonly text: string } | { readonly fault: string } {
  const parsed = parseJson(json)
  if ('fault' in parsed) return parsed
  const { success, data, error } = upstreamValue.safeParse(parsed.value)
  if (!success) {
    const where = error.issues.slice(0, 1).map(issue => describeIssue(issue, parsed.value))
    return { fault: `${REQUIREMENT}${where}` }
  }

  const { servers, method, keepalive } = Array.isArray(data)
    ? { servers: data, method: undefined, keepalive: undefined }
    : data
  const serverTexts = servers.length === 0 ? [NO_SERVER] : servers.map(serverText)
  const lines = [
    ...(method === undefined ? [] : [`${method};`]),
    ...serverTexts.map(text => `server ${text};`),
    ...(keepalive === undefined ? [] : [`keepalive ${keepalive};`]),
  ]
  return { text: `upstream ${name} {\n${lines.map(line => `    ${line}\n`).join('')}}\n` }
}

function serverText(value: z.infer<typeof entry>): string {
  if (typeof value === 'string') return value
  const { server, ...options } = value
  const words = Object.entries(options).flatMap(([name, option]) => {
    if (typeof option === 'boolean') return option ? [name] : []
    return option === undefined ? [] : [`${name}=${option}`]
  })
  return [server, ...words].join(' ')
}

function parseJson(text: string): { readonly value: unknown } | { readonly fault: string } {
  try {
    requireShallowJson(text)
    return { value: JSON.parse(text) }
  } catch {
    const fault = jsonFault(text)
    return {
      fault: `${REQUIREMENT}; line ${fault?.line}, column ${fault?.column}: ${fault?.problem}`,
    }
  }
}

/**
 * Describes where the value is invalid, such as `; 1.weight is "2"` or `; 1 has the unknown field
 * slow`. Empty if the value as a whole is wrong.
 */
function describeIssue(issue: z.core.$ZodIssue, value: unknown): string {
  const { path, unknown } = innermost(issue)
  const field = path.join('.')
  if (unknown !== undefined) {
    return `; ${field === '' ? 'it' : field} has the unknown field ${unknown}`
  }
  const found = path.reduce<unknown>((inner, key) => Object(inner)[key], value)
  return field === '' ? '' : `; ${field} is ${JSON.stringify(found) ?? 'missing'}`
}

interface IssuePath {
  readonly path: readonly PropertyKey[]
  /** The name of a field that the schema does not know. */
  readonly unknown?: string | undefined
}

/**
 * Returns the path of the innermost field that a validation issue refers to. An issue of a union has errors for each
 * variant. The deepest of those paths is used, because that variant matched the input best.
 */
function innermost(issue: z.core.$ZodIssue): IssuePath {
  const { path, code } = issue
  if (code === 'unrecognized_keys') return { path, unknown: issue.keys[0] }
  if (code !== 'invalid_union') return { path }
  const candidates = issue.errors.flat().map(innermost)
  const depth = ({ path: inner, unknown }: IssuePath) =>
    inner.length + (unknown === undefined ? 0 : 1)
  const [best] = candidates.sort((one, other) => depth(other) - depth(one))
  return { path: [...path, ...(best?.path ?? [])], unknown: best?.unknown }
}
