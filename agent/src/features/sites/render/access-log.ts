/**
 * Keeps query strings out of the operator's access logs. The site writes to the same files in the same formats, but with other
 * variables. Those show a query only if all locations that had the request allow it, and so not if it has ended before any.
 */
import {
  directive,
  entry,
  ifBlock,
  type Statements,
  set,
  when,
} from '../../../compiler/output/directives.ts'
import { template, type Value, variable, verbatim } from '../../../compiler/output/values.ts'
import type { SiteLocation } from '../../../model/sites/parts.ts'
import { type SiteScope, snippet } from './context.ts'
import { mapped, settable } from './variables.ts'

/** A digit for each location that had the request; 0: it hides the query. */
const CHOICES = settable('rn_lq')
const NEVER = settable('rn_ln')
const VARIABLE = /\$(?:\{(\w+)\}|(\w+))/g
const HAS_URL = /^(?:request|request_uri|http_referer|(?:sent|upstream)_http_location)$/
const HAS_QUERY = /^(?:args|query_string|is_args|arg_\w+)$/
/** nginx's own format of that name. */
const COMBINED = [
  '$remote_addr - $remote_user [$time_local] "$request" $status $body_bytes_sent "$http_referer" "$http_user_agent"',
]

/** For the server. It also counts the traffic. */
export function accessLogs(scope: SiteScope): Statements {
  const { hasTraffic, cacheZone, operatorLogs } = scope
  if (!hidesQueries(scope)) return when(hasTraffic, snippet('traffic'))
  const lines = operatorLogs.logs.map(({ target, format, condition }, at) =>
    directive(
      'access_log',
      verbatim(target),
      formatWithoutQuery(`${cacheZone}_log${at}`, format ?? COMBINED),
      ...when(condition, verbatim(`if=${condition}`)),
    ),
  )
  // With these, nginx still starts after the operator has deleted a variable.
  const declarations = operatorLogs.variables.map(name => set(name, ''))
  return [
    ...lines,
    ...when(declarations.length > 0, ifBlock([NEVER], declarations)),
    ...when(hasTraffic, snippet('traffic-only')),
    ...when(!hasTraffic && lines.length === 0, directive('access_log', 'off')),
  ]
}

export function queryLogging({ logQuery = true }: SiteLocation, scope: SiteScope): Statements {
  return when(
    hidesQueries(scope),
    directive('set', CHOICES, template`${CHOICES}${Number(logQuery)}`),
  )
}

function hidesQueries({ locations }: SiteScope): boolean {
  return locations.some(({ logQuery }) => logQuery === false)
}

/** @returns its name */
function formatWithoutQuery(name: string, words: readonly string[]): Value {
  const replaced = words.map(withoutQuery)
  const statements = [directive('log_format', verbatim(name), ...replaced)]
  return { source: name, definitions: [{ name, statements }] }
}

function withoutQuery(word: string): Value {
  const used: Value[] = []
  const source = word.replace(VARIABLE, (whole, braced?: string, bare?: string) => {
    const other = replacementOf((braced ?? bare ?? '').toLowerCase())
    if (other === null) return whole
    used.push(other)
    return `\${${other.source.slice(1)}}`
  })
  return { source, definitions: used.flatMap(({ definitions = [] }) => definitions) }
}

function replacementOf(name: string): Value | null {
  const isUrl = HAS_URL.test(name)
  if (!isUrl && !HAS_QUERY.test(name)) return null
  const whole = variable(name)
  const mayBeMissing = /(?:^|_)(?:http|arg)_/.test(name)
  return mapped(template`${CHOICES}:${whole}`, [
    // nginx logs a missing value in this way.
    ...when(mayBeMissing, entry(String.raw`~^\d*:\z`, '-')),
    entry('~^1+:', whole),
    ...when(
      isUrl,
      entry(String.raw`~(?s)^\d*:([^?]*)\?.*?( HTTP/[\d.]+|)\z`, '$1$2'),
      entry('default', whole),
    ),
  ])
}
