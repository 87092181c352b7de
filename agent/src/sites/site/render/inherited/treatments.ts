/** Applies table.ts to the lines of the operator's `http {}` or `stream {}`. */

import { type Directive, named, shown, unescaped } from '../../../../nginx/config/syntax.ts'
import type { Neighbours } from '../../../compiler/operator/neighbours.ts'
import {
  block,
  comment,
  contains,
  directive,
  entry,
  type Statements,
} from '../../../compiler/output/directives.ts'
import { concat, type Value, variable, verbatim } from '../../../compiler/output/values.ts'
import type { Statement } from '../../../model/rules/directives.ts'
import { type Finding, INHERITED_TOPIC } from '../../../model/rules/findings.ts'
import type { ResolvedLocation } from '../../../model/sites/locations.ts'
import { isProxied } from '../../../model/sites/machines.ts'
import type { Site } from '../../../model/sites/site.ts'
import type { SiteScope } from '../context.ts'
import { namedMap } from '../variables.ts'
import { type Heir, IN_HTTP, IN_STREAM, type Named, type Treatment } from './table.ts'

type Block = 'http' | 'stream'

const MODULES = ['proxy', 'grpc', 'fastcgi', 'uwsgi']
const REMEDY = 'move it into your own server blocks'
const TABLES = { http: byName(IN_HTTP), stream: byName(IN_STREAM) }

/** Empty for a directive that the table lacks. A whole name wins over one that ends in `*`. */
export function treatmentsOf(block: Block, name: string): readonly Treatment[] {
  const table = TABLES[block]
  let found = table.get(name)
  for (let length = name.length; found === undefined && length > 0; length--)
    found = table.get(`${name.slice(0, length)}*`)
  return found ?? []
}

/** What the sites in one block of the operator's configuration do about its lines. */
export class Inheritance {
  /** For each site's `server` block. nginx reads these lines when it loads, so they cost a request nothing. */
  readonly resets: Statements
  /** Of a thousand `deny` lines, only the first is named. */
  readonly #named: (readonly [line: Directive, treatment: Named])[] = []

  constructor(block: Block, lines: readonly Directive[]) {
    const resets: Statement[] = []
    const seen = new Map<string, readonly Treatment[]>()
    for (const line of lines) {
      const values = line.args.join(' ')
      const open = seen.get(line.name) ?? treatmentsOf(block, line.name)
      const met = open.filter(treatment => applies(treatment, values))
      seen.set(
        line.name,
        open.filter(treatment => !met.includes(treatment)),
      )
      for (const treatment of met) {
        if (treatment.kind === 'named') this.#named.push([line, treatment])
        if (treatment.kind === 'reset')
          resets.push(directive(treatment.by ?? line.name, verbatim(treatment.value)))
      }
    }
    this.resets = resets
  }

  /** Names the lines that may harm this site. */
  findings(site: Site, statements: Statements, neighbours: Neighbours): Finding[] {
    const heir: Heir = { site, has: name => contains(statements, name) }
    return this.#named.flatMap(([line, { problem, concerns, isAdvisory }]) => {
      const [module = ''] = line.name.split('_')
      const isUnused = MODULES.includes(module) && !heir.has(`${module}_pass`)
      if (isUnused || concerns?.(heir) === false) return []
      const found = neighbours.findingAt(line, `${shown(line)} ${problem}`, REMEDY, INHERITED_TOPIC)
      return isAdvisory ? found.map(finding => ({ ...finding, isAdvisory })) : found
    })
  }
}

function applies(treatment: Treatment, values: string): boolean {
  if (treatment.kind === 'reset') return values !== treatment.value
  return treatment.kind === 'named' && (treatment.values?.test(values) ?? values !== 'off')
}

/** An earlier row wins. */
function byName(rows: typeof IN_HTTP): Map<string, readonly Treatment[]> {
  const entries = rows.flatMap(([names, ...treatments]) =>
    names
      .split(/\s+/)
      .flatMap(name => (name[0] === '*' ? MODULES.map(module => module + name.slice(1)) : name))
      .map(name => [name, treatments] as const),
  )
  return new Map(entries.toReversed())
}

// nginx's `expires` replaces the whole `Cache-Control` of a response. Inherited from the operator's
// `http {}`, it would let shared caches store a backend's private responses. So a site repeats the
// line with an exception for those, and turns it off where the site sets that header itself.

const OFF = [directive('expires', 'off')]

/** Returns the line that stands for the operator's `expires` in sites, or null if there is none. */
export function guardedExpires(http: readonly Directive[]): Statements | null {
  const words = named(http, 'expires')[0]?.args.map(unescaped) ?? []
  const time = words.pop()
  if (time === undefined || time === 'off') return null
  const value = new VariableCopies('rn_expires', http).rewrite(time)
  if (value === null) return OFF
  const guarded = namedMap('rn_expires', variable('upstream_http_cache_control'), [
    comment('The "expires" of your http block, except for responses that caches must not share.'),
    entry('~*private|no-store|no-cache', 'off'),
    entry('default', value),
  ])
  return [directive('expires', ...words.map(verbatim), guarded)]
}

/** A site with neither backends nor a `Cache-Control` of its own inherits the operator's line. */
export function expiresLines(location: ResolvedLocation, scope: SiteScope): Statements {
  const isAffected = scope.locations.some(each => isProxied(each) || setsCaching(each))
  if (scope.operatorExpires === null || !isAffected) return []
  return setsCaching(location) ? OFF : scope.operatorExpires
}

function setsCaching({ cacheControl, headers = {} }: ResolvedLocation): boolean {
  const isCaching = (name: string): boolean => /^(?:cache-control|expires)$/i.test(name)
  return cacheControl !== undefined || Object.keys(headers).some(isCaching)
}

// Sites use no variable of the operator's, because nginx would no longer start once it is deleted.
// They use a copy of its definition instead, and of each definition that it depends on.

/** Variables that nginx itself defines, and numbered captures. */
const BUILT_IN =
  /^(?:(?:(?:sent_|upstream_)?http|arg|cookie)_\w+|request_(?:uri|method|filename)|(?:document_)?uri|(?:is_)?args|query_string|(?:upstream_)?status|host|server_(?:name|port)|remote_(?:addr|user)|scheme|https|content_type|\d)$/
const DEFINING = /^(?:map|geo|split_clients)$/
const VARIABLE = /(\$(?:\d|\w+|\{\w+\}))/

export class VariableCopies {
  readonly #prefix: string
  readonly #http: readonly Directive[]
  /** By the operator's name. */
  readonly #copies = new Map<string, Value | null>()

  /** @param prefix of the copies' names */
  constructor(prefix: string, http: readonly Directive[]) {
    this.#prefix = prefix
    this.#http = http
  }

  /**
   * Returns the argument with copies for the operator's variables. Null if one cannot be copied, such as that of a script.
   * @param key of the entry in a `map`, whose named captures the argument may use
   */
  rewrite(argument: string, key = ''): Value | null {
    const parts = argument.split(VARIABLE).map(part => {
      const name = /^\$\{?(\w+)/.exec(part)?.[1]
      const isKept = name === undefined || BUILT_IN.test(name) || key.includes(`<${name}>`)
      return isKept ? verbatim(part) : this.#copyOf(name)
    })
    return parts.every(part => part !== null) ? concat(parts) : null
  }

  #copyOf(name: string): Value | null {
    if (!this.#copies.has(name)) {
      // A definition that depends on itself finds this null.
      this.#copies.set(name, null)
      this.#copies.set(name, this.#define(name, `${this.#prefix}_${this.#copies.size}`))
    }
    return this.#copies.get(name) ?? null
  }

  #define(name: string, copy: string): Value | null {
    const found = this.#http.findLast(
      line => DEFINING.test(line.name) && line.args.at(-1) === `$${name}`,
    )
    if (found === undefined) return null
    const subject = this.#rewriteAll(found.args.slice(0, -1))
    const entries = (found.block ?? []).map(line => {
      const values = this.#rewriteAll(line.args, line.name)
      return values && directive(unescaped(line.name), ...values)
    })
    if (subject === null || !entries.every(entry => entry !== null)) return null
    return variable(copy, [block(found.name, [...subject, variable(copy)], entries)])
  }

  #rewriteAll(args: readonly string[], key?: string): Value[] | null {
    const values = args.map(each => this.rewrite(unescaped(each), key))
    return values.every(value => value !== null) ? values : null
  }
}
