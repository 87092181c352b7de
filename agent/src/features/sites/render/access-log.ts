/**
 * The `access_log` lines of a site: those of the operator's `http {}`, the traffic logs, and its
 * own log.
 *
 * To keep query strings out, the site writes to the same files in the same formats, but with other
 * variables. These variables contain the query only if every location that handled the request
 * allows it. A request that ended before any location is logged without its query.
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
import { COMBINED, jsonFormat, type Lookup } from './log-formats.ts'
import { mapped, settable } from './variables.ts'

/**
 * One digit for each location that handled the request. 0 means that the location hides the query.
 */
const CHOICES = settable('rn_log_query')
const NEVER = settable('rn_never')
const VARIABLE = /\$(?:\{(\w+)\}|(\w+))/g
const HAS_URL = /^(?:request|request_uri|http_referer|(?:sent|upstream)_http_location)$/
const HAS_QUERY = /^(?:args|query_string|is_args|arg_\w+)$/

/** Returns the log lines for the server block, including the logs that count the traffic. */
export function accessLogs(scope: SiteScope): Statements {
  const own = ownLog(scope)
  return [...inheritedLogs(scope, own.length > 0), ...own]
}

function ownLog(scope: SiteScope): Statements {
  const { site, cacheZone, accessLog } = scope
  if (!site.accessLog || accessLog === null) return []
  const isHiding = hidesQueries(scope)
  const name = `${cacheZone}_${site.accessLog}${isHiding ? '_without_query' : ''}`
  const lookup: Lookup = each => (isHiding && replacementOf(each, '')) || variable(each)
  const combined = isHiding ? withoutQuery(COMBINED) : verbatim(COMBINED)
  return [accessLog(logFormat(name, site.accessLog === 'json' ? jsonFormat(lookup) : [combined]))]
}

/**
 * Any `access_log` line in a server block hides those of `http {}`. traffic.conf repeats them
 * unchanged.
 */
function inheritedLogs(scope: SiteScope, hasOwnLog: boolean): Statements {
  const { hasTraffic, cacheZone, operatorLogs } = scope
  const isHiding = hidesQueries(scope)
  if (!isHiding && (hasTraffic || !hasOwnLog)) return when(hasTraffic, snippet('traffic'))
  const lines = operatorLogs.logs.map(({ target, format, condition }, at) =>
    directive(
      'access_log',
      verbatim(target),
      logFormat(
        `${cacheZone}_${isHiding ? 'log' : 'copy'}${at}`,
        (format ?? [COMBINED]).map(isHiding ? withoutQuery : verbatim),
      ),
      ...when(condition, verbatim(`if=${condition}`)),
    ),
  )
  // These declarations let nginx start even after the operator has deleted a variable.
  const declarations = operatorLogs.variables.map(name => set(name, ''))
  return [
    ...lines,
    ...when(declarations.length > 0, ifBlock([NEVER], declarations)),
    ...when(hasTraffic, snippet('traffic-only')),
    ...when(!hasTraffic && !hasOwnLog && lines.length === 0, directive('access_log', 'off')),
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

/** @returns the name of the format */
function logFormat(name: string, words: readonly Value[]): Value {
  const statements = [directive('log_format', verbatim(name), ...words)]
  return { source: name, definitions: [{ name, statements }] }
}

function withoutQuery(word: string): Value {
  const used: Value[] = []
  const source = word.replace(VARIABLE, (whole, braced?: string, bare?: string) => {
    const other = replacementOf((braced ?? bare ?? '').toLowerCase(), '-')
    if (other === null) return whole
    used.push(other)
    return `\${${other.source.slice(1)}}`
  })
  return { source, definitions: used.flatMap(({ definitions = [] }) => definitions) }
}

/** @param missing the text that the format logs for a missing value */
function replacementOf(name: string, missing: '-' | ''): Value | null {
  const isUrl = HAS_URL.test(name)
  if (!isUrl && !HAS_QUERY.test(name)) return null
  const whole = variable(name)
  const mayBeMissing = /(?:^|_)(?:http|arg)_/.test(name)
  return mapped('logged', template`${CHOICES}:${whole}`, [
    ...when(mayBeMissing, entry(String.raw`~^\d*:\z`, missing)),
    entry('~^1+:', whole),
    ...when(
      isUrl,
      entry(String.raw`~(?s)^\d*:([^?]*)\?.*?( HTTP/[\d.]+|)\z`, '$1$2'),
      entry('default', whole),
    ),
  ])
}
