/**
 * The parts of a request, in all ways that an application may read them. nginx's variables have only the first of several
 * fields with one name, and do not decode it. agent/src/sites/limits/native.ts must know all that differs.
 */
import { pathOf } from '../../rules/request.ts'

/**
 * @param variable of nginx, or `/` for the path. `arg_`, `cookie_` and `http_` ask for all such fields, as `VARIABLE VALUE`
 * @param known what has been read of this request, by these beginnings
 * @returns the values; the empty one if the request has none
 */
export default function (
  r: NginxHTTPRequest,
  variable: string,
  known: Record<string, string[] | undefined>,
): string[] {
  if (variable === '/') {
    // njs and Node disagree on the capitals of other alphabets.
    const path = pathOf(r).replace(/[A-Z]+/g, letters => letters.toLowerCase())
    return [path, withoutParameters(path)]
  }
  const source = variable.slice(0, variable.indexOf('_') + 1)
  let values: string[] = []
  if (source !== 'arg_' && source !== 'cookie_' && variable !== 'http_') {
    const value = r.variables[variable] || ''
    // nginx joins several lines, and leaves tabs around a value.
    if (source !== 'http_' || (value.indexOf(',') < 0 && value.indexOf('\t') < 0)) return [value]
    values = [value.trim()]
  }
  const fields = known[source] ?? (source === 'http_' ? headersOf(r) : pairsOf(r, source))
  known[source] = fields
  return variable === source ? fields : valuesIn(fields, `${variable} `, values)
}

function valuesIn(fields: readonly string[], start: string, values: string[]): string[] {
  for (let at = 0; at < fields.length; at++) {
    const field = fields[at] as string
    if (field.startsWith(start)) values[values.length] = field.slice(start.length)
  }
  return values.length > 0 ? values : ['']
}

function headersOf(r: NginxHTTPRequest): string[] {
  return r.rawHeadersIn.map(
    line => `http_${line[0].toLowerCase().split('-').join('_')} ${line[1]?.trim()}`,
  )
}

function pairsOf(r: NginxHTTPRequest, source: string): string[] {
  const isQuery = source === 'arg_'
  const text = r.rawVariables[isQuery ? 'args' : 'http_cookie']?.toString() ?? ''
  const pairs = text.split(isQuery ? '&' : ';')
  const fields: string[] = []
  for (let at = 0; at < pairs.length; at++) {
    const pair = pairs[at] as string
    const equals = pair.indexOf('=')
    if (equals < 0) continue
    const name = isQuery ? spelled(pair.slice(0, equals)) : pair.slice(0, equals).trim()
    const value = isQuery ? pair.slice(equals + 1) : unquoted(pair.slice(equals + 1).trim())
    fields[fields.length] = `${source}${name.toLowerCase()} ${spelled(value)}`
  }
  return fields
}

function unquoted(text: string): string {
  return text[0] === '"' ? text.replace(/^"(.*)"$/, '$1') : text
}

const NOT_PLAIN = /[^!-$&-~]/

/** One spelling of all that decode to the same text. `+` is a space in a query, and not in a cookie, so it stands for both. */
function spelled(text: string): string {
  if (!NOT_PLAIN.test(text)) return text
  return text
    .replace(/(?:%[\da-f]{2})+/gi, run => Buffer.from(run.replace(/%/g, ''), 'hex').toString())
    .replace(/ /g, '+')
    .replace(/[^!-~]+/g, run => encodeURIComponent(run))
}

/** A path as servlet containers and IIS read it: without the parameters of its segments, and with `\` for `/`. */
function withoutParameters(path: string): string {
  const segments = path.replace(/;[^/]*/g, '').split(/[/\\]/)
  const kept: string[] = []
  segments.forEach((segment, at) => {
    if (segment === '..') kept.pop()
    if (segment !== '' && segment !== '.' && segment !== '..') kept.push(segment)
    else if (at === segments.length - 1) kept.push('')
  })
  return `/${kept.join('/')}`
}
