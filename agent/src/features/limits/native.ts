/**
 * Renders rate limits into the static configuration. Counting needs njs, so nginx only finds out
 * whether a request may meet a limit.
 */

import {
  comment,
  entry,
  jsVar,
  map,
  type Statements,
  set,
  VOLATILE,
} from '../../compiler/output/directives.ts'
import { template, type Value, variable, verbatim } from '../../compiler/output/values.ts'
import type { CompiledLimit } from '../../model/njs-types.ts'
import {
  type CompiledSite,
  LIMIT_MARK,
  type NativePart,
  ONE_LIMIT,
  type Surroundings,
  type Trigger,
  WORD_BYTES_MAX,
} from '../../model/rules/compiled.ts'
import { SiteReach } from '../../model/rules/site-reach.ts'
import { SITE_LIMIT_VARIABLE, SITE_VARIABLE } from '../../model/sites/own-rules.ts'
import { conditionsOf, PLACES_MAX } from './rows.ts'

/**
 * Matches the variables that always exist. nginx refuses a configuration that names an unknown
 * variable.
 */
const KNOWN_FIELD = /^(?:request_method|(?:http|cookie|arg)_\w+)$/
/** Hosts are validated here, because `var:host=…` may contain any text. */
const HOST = /^(?:\*\.)?[\w-]+(?:\.[\w-]+)*$/
/**
 * The maximum number of fields that nginx compares, since each adds lookups to every request.
 * Limits on other fields are found by host and path, or by the field's presence.
 */
const FIELDS_MAX = 4
/** The maximum length of the names in one regular expression. */
const NAMES_BYTES_MAX = 600
/** This variable is `on` in the server of a site that has exactly one limit. */
const HAS_ONE_LIMIT = 'raft_one_limit'

export function nativeLimits(
  limits: readonly CompiledLimit[],
  allRows: ReadonlyMap<string, string>,
  { needsCaptures }: Surroundings,
): NativePart {
  const rows = [...allRows].filter(([name]) => name.startsWith('limit#'))
  const fields = commonFields(limits)
  const [first, second] = limits.filter(limit => limit[4] === 0)
  const only = first !== undefined && second === undefined && isSimple(first) ? first : null
  const ofSites = onlyLimitsOfSites(limits)
  const found = new Set([only, ...ofSites.values()])
  const triggers: Trigger[] = []
  const rare = new Set<string>()
  for (const limit of limits.filter(each => !found.has(each))) {
    const own = triggersOf(limit, fields)
    // With `needsCaptures`, each trigger stands for all requests.
    const field = needsCaptures || !own.some(isWide) ? undefined : neededField(limit)
    if (field === undefined) triggers.push(...own)
    else rare.add(field)
  }
  const spellings = needsCaptures ? [] : otherRequests(fields, [...rare].sort())
  if (spellings === null) return { rows, triggers: [{}] }
  const [mark, ...definitions] = markOf(only, ofSites.size > 0)
  const http = [
    ...definitions,
    ...spellings.map(([subject, expression], at) =>
      map(verbatim(subject), `rn_q${at}`, [VOLATILE, entry(`~*${expression}`, 'limit')]),
    ),
  ]
  const spelled = spellings.map((_, at) => `\${rn_q${at}}`).join('')
  const withFields = new SiteReach(
    triggers.filter(each => each.fields?.some(([name]) => name !== SITE_VARIABLE)),
  )
  const lookOf = (site: CompiledSite): string =>
    (only !== null || ofSites.has(site.id) ? ONE_LIMIT : '') +
    (rare.size > 0 || withFields.concerns(site) ? spelled : '')
  const slots = [...ofSites].map(
    ([site, limit]) => [`site ${site}`, siteDirectives(limit)] as const,
  )
  return {
    rows,
    triggers,
    http,
    look: mark + spelled,
    ofSites: sites => sites.map(site => ({ look: lookOf(site) })),
    slots,
  }
}

/**
 * Returns the mark that says that a request has one known limit, and the directives that define it.
 */
function markOf(only: CompiledLimit | null, hasSites: boolean): [mark: string, ...Statements] {
  if (only !== null) return [LIMIT_MARK, ...variablesOf(only)]
  const variables = [
    jsVar(HAS_ONE_LIMIT),
    map(variable(HAS_ONE_LIMIT), 'rn_limit_mark', [entry('on', LIMIT_MARK)]),
    jsVar(SITE_LIMIT_VARIABLE, '$rn_limit_mark'),
  ]
  return hasSites ? [`\${${SITE_LIMIT_VARIABLE}}`, ...variables] : ['']
}

/**
 * Maps each site that has exactly one limit on all its requests to that limit. The site's server
 * names it, so other sites need no lookup.
 */
function onlyLimitsOfSites(limits: readonly CompiledLimit[]): Map<string, CompiledLimit> {
  if (limits.some(limit => limit[4] === 0)) return new Map()
  const bySite = new Map<string, CompiledLimit[]>()
  for (const limit of limits) {
    const [[variable, site = ''] = [], other] = limit[4] || []
    if (variable === SITE_VARIABLE && other === undefined)
      bySite.set(site, [...(bySite.get(site) ?? []), limit])
  }
  return new Map(
    [...bySite].flatMap(([site, [limit, second]]) =>
      limit && !second && isSimple(limit) ? [[site, limit]] : [],
    ),
  )
}

function siteDirectives(limit: CompiledLimit): Statements {
  return [
    comment(
      'A script counts each address over all gateways. The number encodes the rate and the burst.',
    ),
    set('raft_bucket', bucketOf(limit)),
    set('raft_rate', rateOf(limit)),
    set(HAS_ONE_LIMIT, 'on'),
  ]
}

/** Whether njs/src/limits/only-limit.ts can charge this limit. */
function isSimple(limit: CompiledLimit): boolean {
  return limit[3] === 'ip' && !limit[5] && Number.isSafeInteger(rateOf(limit))
}

/**
 * Packs a limit into one number, because nginx variables are expensive: the cost in 2048ths of a
 * ms, then 20 bits for the number of requests that fill the bucket.
 */
function rateOf([costMs, capacityMs]: CompiledLimit): number {
  return costMs * 2 ** 31 + Math.round(capacityMs / costMs)
}

function bucketOf(limit: CompiledLimit): Value {
  return template`${limit[2]}$remote_addr`
}

function variablesOf(limit: CompiledLimit): Statements {
  return [jsVar('raft_bucket', bucketOf(limit)), jsVar('raft_rate', rateOf(limit))]
}

/** The variables that triggers compare: those which most limits ask for. */
function commonFields(limits: readonly CompiledLimit[]): string[] {
  const users = new Map<string, number>()
  for (const [variable] of limits.flatMap(limit => limit[4] || [])) {
    if (KNOWN_FIELD.test(variable)) users.set(variable, (users.get(variable) ?? 0) + 1)
  }
  const common = [...users]
    .sort((a, b) => b[1] - a[1] || (a[0] < b[0] ? -1 : 1))
    .slice(0, FIELDS_MAX)
  return common.map(([variable]) => variable).sort()
}

/**
 * Returns triggers that together match every request that meets the limit's conditions and spells
 * them as nginx's variables do.
 */
function triggersOf(limit: CompiledLimit, fields: readonly string[]): Trigger[] {
  const conditions = conditionsOf(limit)
  let triggers: Trigger[] = [{}]
  const narrow = (variable: string, by: (value: string, trigger: Trigger) => Trigger): void => {
    const values = conditions.get(variable)
    if (values === undefined || triggers.length * values.length > PLACES_MAX) return
    triggers = triggers.flatMap(each => values.map(value => ({ ...each, ...by(value, each) })))
  }
  if (conditions.get('host')?.every(host => HOST.test(host))) narrow('host', host => ({ host }))
  narrow(SITE_VARIABLE, site => ({ fields: [[SITE_VARIABLE, site]] }))
  narrow('/', path => ({
    path: { type: 'prefix', text: path.replace(/\*$/, ''), skipsParameters: true },
  }))
  for (const variable of fields) {
    narrow(variable, (value, { fields: before = [] }) => ({
      fields: [...before, [variable, value]],
    }))
  }
  return triggers
}

function isWide({ host, path, fields = [] }: Trigger): boolean {
  return !host && (path?.text ?? '/') === '/' && fields.every(([name]) => name === 'request_method')
}

/** A parameter, cookie or header without which no request meets the limit. */
function neededField(limit: CompiledLimit): string | undefined {
  return (limit[4] || []).find(
    ([name, ...values]) =>
      name !== 'request_method' && KNOWN_FIELD.test(name) && !values.includes(''),
  )?.[0]
}

/**
 * Returns regular expressions for the requests that triggers miss: a common field is encoded or
 * comes twice, so that njs (limit-fields.ts) may find other values than nginx's variable has; or a
 * rare field is there at all. None of them backtracks, because nginx treats too many steps as no
 * match.
 * @returns null if there are too many rare headers
 */
function otherRequests(
  common: readonly string[],
  rare: readonly string[],
): (readonly [subject: string, expression: string])[] | null {
  const [parameter, rareParameter] = [common, rare].map(fields =>
    anyName(fields, 'arg_', '(?:^|&)'),
  )
  const [cookie, rareCookie] = [common, rare].map(fields =>
    anyName(fields, 'cookie_', '(?:^|[;,]) *+'),
  )
  const [headers = '', rareHeaders = ''] = [common, rare].map(fields =>
    fields.flatMap(name => (name.startsWith('http_') ? [`\${${name}}`] : [])).join(''),
  )
  if (rareHeaders.length > WORD_BYTES_MAX) return null
  const all = {
    $args: [
      (parameter || rareParameter) && '(?:^|&)[^=&%]*+%',
      parameter &&
        `${parameter}=[^&%+\\x00-\\x20\\x7f-\\xff]*+[^&]|^(?>.*?${parameter}=).*?${parameter}=`,
      rareParameter,
    ],
    $http_cookie: [
      (cookie || rareCookie) && '[^ -~]',
      cookie && `${cookie}(?!=[!#$&-*,-:<-~]*+(?:;|$))|^(?>.*?${cookie}).*?${cookie}`,
      rareCookie,
    ],
    [headers]: [headers && '[,\\t]'],
    // This key equals the previous one if a common header is also a rare one. This regular
    // expression then covers both.
    [rareHeaders]: [rareHeaders && '.'],
  }
  return Object.entries(all)
    .map(([subject, parts]) => [subject, parts.filter(Boolean).join('|')] as const)
    .filter(([, expression]) => expression !== '')
}

/**
 * Returns a regular expression for the names of these fields, or for their prefixes if there are
 * many. It is empty if there are none.
 */
function anyName(fields: readonly string[], source: string, before: string): string {
  const names = fields.flatMap(name => (name.startsWith(source) ? [name.slice(source.length)] : []))
  for (let length = 64; names.length > 0; length--) {
    const list = [...new Set(names.map(name => name.slice(0, length)))].join('|')
    if (list.length <= NAMES_BYTES_MAX) return `${before}(?:${list})`
  }
  return ''
}
