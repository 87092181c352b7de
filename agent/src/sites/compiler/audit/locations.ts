/** What a location does with a request. */

import { compilePcre, fromPcre, pcreTokens } from '../../../lib/pure/pcre.ts'
import { snippetOf } from '../../../nginx/config/includes.ts'
import { findLocation, type Location, type LocationMatch } from '../../../nginx/config/location.ts'
import type { Server } from '../../../nginx/config/server.ts'
import { childrenOf, type Directive, named, unescaped } from '../../../nginx/config/syntax.ts'

/** The regular expression in an argument, as of `rewrite`. Null if it cannot be translated. */
export function regexOfArgument(word: string, ignoresCase = false): RegExp | null {
  return compilePcre(unescaped(word), ignoresCase)
}

/** Whether the expression may match a path with this start: it matches the start, or a first part of it ends there. */
export function mayMatchBelow(
  { pattern, ignoresCase, regex }: LocationMatch,
  start: string,
): boolean {
  if (regex?.test(start) !== false) return true
  if (!pattern.includes('^')) return true
  const translated = fromPcre(pattern)
  let part = ''
  let depth = 0
  for (const token of pcreTokens(translated.source)) {
    part += token
    depth += token.startsWith('(') ? 1 : token === ')' ? -1 : 0
    const closed = `(?:${part}${')'.repeat(Math.max(0, depth))})$`
    const isOpenEnd = token === '|' || token.startsWith('(')
    if (!isOpenEnd && compilePcre(closed, ignoresCase || translated.ignoreCase)?.test(start))
      return true
  }
  return false
}

/** The location that gets the path. */
export function locationFor(server: Server, path: string): Location | undefined {
  return findLocation(server.locations, path).at(-1)
}

/** A path to which a target such as `/index.php$is_args$args` may lead. */
export function pathOfTarget(target: string): string {
  return target
    .replace(/(?:\?|\$is_args).*/s, '')
    .replace(/^\$\{?\w+\}?/, '/x')
    .replace(/\$\{?\w+\}?/g, 'x')
}

/** The lines of a block, with those of its `if` blocks in their place. */
export function withBranches(lines: readonly Directive[]): Directive[] {
  return lines.flatMap(line => (line.name === 'if' ? childrenOf(line) : line))
}

/** Whom the location passes requests to; empty if it answers them itself. */
export function applicationOf(location: Directive): string {
  const lines = withBranches(childrenOf(location))
  const pool = lines.find(({ name, args }) => name === 'set' && args[0] === '$raft_pool')
  const pass = lines.find(
    line =>
      /_pass$|^js_content$|^content_by_/.test(line.name) || /^pool/.test(snippetOf(line) ?? ''),
  )
  return pass ? [pass.name, ...pass.args, ...(pool?.args ?? [])].join(' ') : ''
}

/** Whether a `rewrite` sends the visitor elsewhere. */
export function isRedirect({ args: [, target = '', flag = ''] }: Directive): boolean {
  return ['redirect', 'permanent'].includes(flag) || /^(?:https?:\/\/|\$scheme)/.test(target)
}

/** Where a line hands requests on to within nginx: a URI or a named location. Null: nowhere. */
export function targetOf(line: Directive): string | null {
  const { name, args } = line
  if (name === 'rewrite') return isRedirect(line) || args[2] === 'break' ? null : (args[1] ?? null)
  const last = args.at(-1) ?? ''
  return ['try_files', 'error_page'].includes(name) && /^[/@$]/.test(last) ? last : null
}

/** The status of a `return`. */
export function statusOf({ args: [first = ''] }: Directive): number {
  return /^\d+$/.test(first) ? Number(first) : 302
}

/** Whether its first word on access is `deny all`. */
export function deniesAll(parent: Directive): boolean {
  const first = childrenOf(parent).find(({ name }) => name === 'allow' || name === 'deny')
  return first?.name === 'deny' && first.args[0] === 'all'
}

/** Whether visitors get nothing from the location but a refusal or a redirect. */
export function servesNothing(location: Location): boolean {
  const lines = childrenOf(location)
  if (named(lines, 'internal').length > 0) return true
  const first = lines.find(({ name }) => ['return', 'rewrite', 'break', 'if'].includes(name))
  const refuses = first ? first.name === 'return' && statusOf(first) >= 300 : deniesAll(location)
  return refuses && location.locations.every(servesNothing)
}
