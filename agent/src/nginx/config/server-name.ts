/**
 * The `server_name` directive, and how nginx chooses a server by it. A name is one of these:
 *
 *     shop.example    *.shop.example    .shop.example (both of those)    shop.*    ~regex
 */
import { compilePcre, type RegexTest, testRegex } from '../../lib/pure/pcre.ts'
import { type Directive, named, unescaped } from './syntax.ts'

export interface ServerName {
  /** In lower case, unless it is a regular expression. `$hostname` is not replaced. */
  readonly text: string
  readonly directive: Directive
}

export function namesOf(server: Directive): ServerName[] {
  return named(server.block, 'server_name').flatMap(directive =>
    directive.args.map(unescaped).map(name => ({
      text: isRegexName(name) ? name : name.toLowerCase(),
      directive,
    })),
  )
}

/** The value of `$server_name` in a server with this first name. */
export function primaryName(first = ''): string {
  return first.replace(/^\./, '')
}

export function isRegexName(name: string): boolean {
  return name.startsWith('~')
}

/** nginx ignores case if the expression has a capital letter. Null: see `compilePcre`. */
export function regexOfName(name: string): RegExp | null {
  return compilePcre(name.slice(1), /[A-Z]/.test(name))
}

/** `.shop.example` stands for two names, and any other name for itself. */
export function expandName(name: string): string[] {
  return name.startsWith('.') ? [name.slice(1), `*${name}`] : [name]
}

/** @param host in lower case */
export function matchesHost(name: string, host: string, test: RegexTest = testRegex): boolean {
  if (isRegexName(name)) {
    const regex = regexOfName(name)
    return regex !== null && test(regex, host)
  }
  return expandName(name).some(each => {
    if (each.startsWith('*.')) return host.endsWith(each.slice(1))
    return each.endsWith('.*') ? host.startsWith(each.slice(0, -1)) : each === host
  })
}

/**
 * The name by which nginx chooses the server: the exact name, else the longest leading wildcard, else the longest trailing
 * wildcard, else the first regular expression. Undefined: the default server gets the request.
 * @param names of all servers on one socket, in the order of the configuration
 * @param host in lower case
 */
export function findName<Name extends { readonly text: string }>(
  names: readonly Name[],
  host: string,
  test: RegexTest = testRegex,
): Name | undefined {
  const plain = withoutConflicts(names.filter(({ text }) => !isRegexName(text)))
  const longestFirst = plain
    .filter(({ text }) => matchesHost(text, host))
    .sort((a, b) => b.text.replace('*', '').length - a.text.replace('*', '').length)
  return (
    longestFirst.find(({ text }) => text === host) ??
    longestFirst.find(({ text }) => /^[*.]/.test(text)) ??
    longestFirst[0] ??
    names.find(({ text }) => isRegexName(text) && matchesHost(text, host, test))
  )
}

/** nginx warns of a "conflicting server name", and ignores the later one. */
function withoutConflicts<Name extends { readonly text: string }>(names: readonly Name[]): Name[] {
  const taken = new Set<string>()
  return names.filter(({ text }) => {
    const expanded = expandName(text)
    if (expanded.some(name => taken.has(name))) return false
    for (const name of expanded) taken.add(name)
    return true
  })
}
