/**
 * Which servers answer ACME challenges without their application. Only there may a challenge pass bans, limits, maintenance
 * and redirects: anywhere else its path would be a way in. njs/src/rules/handlers/is-challenge.ts reads the result.
 */

import type { HostNginx } from '../../../nginx/config/host-nginx.ts'
import { snippetOf } from '../../../nginx/config/includes.ts'
import { findLocation } from '../../../nginx/config/location.ts'
import type { Server } from '../../../nginx/config/server.ts'
import {
  childrenOf,
  type Directive,
  inherited,
  named,
  unescaped,
} from '../../../nginx/config/syntax.ts'
import {
  applicationOf,
  isRedirect,
  pathOfTarget,
  regexOfArgument,
  targetOf,
  withBranches,
} from './locations.ts'

const FOLDER = '/.well-known/acme-challenge/'
const HOPS_MAX = 10

/** Sorted: `PORT` if all servers on that port do so, else `PORT NAME` with the first name of each that does. */
export function challengeServers({ http, serversWithRules }: HostNginx): string[] {
  const verdicts = new Map<string, boolean>()
  const note = (key: string, isSafe: boolean) =>
    verdicts.set(key, isSafe && verdicts.get(key) !== false)
  for (const server of serversWithRules) {
    const name = server.primaryName
    const isSafe = keepsFromApplication(http, server)
    for (const port of server.ports) {
      note(port, isSafe)
      if (/^[\w.*-]{0,255}$/.test(name)) note(`${port} ${name}`, isSafe)
    }
  }
  const isNeeded = (key: string) => !key.includes(' ') || !verdicts.get(key.split(' ')[0] ?? '')
  return [...verdicts].flatMap(([key, isSafe]) => (isSafe && isNeeded(key) ? key : [])).sort()
}

function keepsFromApplication(http: Directive, server: Server): boolean {
  const lines = childrenOf(server)
  const paths = samplePaths(server)
  const isMoved = named(withBranches(lines), 'rewrite').some(
    line =>
      !isRedirect(line) &&
      paths.some(path => regexOfArgument(line.args[0] ?? '')?.test(path) ?? true),
  )
  if (isMoved) return false
  if (named(lines, 'return').length > 0) return true
  if (lines.some(line => snippetOf(line)?.startsWith('acme-'))) return true
  // The store's own server has locations that only its snippet shows.
  if (lines.some(line => snippetOf(line) === 'server')) return false
  return paths.every(path => staysInNginx(http, server, path, 0))
}

/** The visitor chooses the token, so it may be a word that one of the server's expressions looks for. */
function samplePaths(server: Server): string[] {
  const sources = [
    ...server.locations.flatMap(({ type, pattern }) => (type === 'regex' ? pattern : [])),
    ...named(withBranches(childrenOf(server)), 'rewrite').map(({ args }) =>
      unescaped(args[0] ?? ''),
    ),
  ]
  // No token has the dot of `\.(css|js)$`.
  const open = sources.filter(source => !/^\\\.(?:\w+|\((?:\?:)?[\w|?]+\))\$$/.test(source))
  const words = open.flatMap(source => source.match(/[\w-]+/g) ?? [])
  return [...new Set(['token', '1', ...words])].map(token => FOLDER + token)
}

/** A location for challenges alone may pass them on: that leads to the operator's ACME client. */
function staysInNginx(http: Directive, server: Server, path: string, hops: number): boolean {
  const chain = findLocation(server.locations, path)
  const location = chain.at(-1)
  if (hops > HOPS_MAX) return false
  if (location && applicationOf(location) !== '')
    return hops === 0 && location.pattern.includes('acme-challenge')
  const own = withBranches(childrenOf(location ?? server))
  const pages = inherited([...chain.toReversed(), server, http], 'error_page')
  const onward = [
    ...own.filter(({ name }) => name === 'try_files' || (name === 'rewrite' && location)),
    ...(hops === 0 ? pages.filter(({ args }) => args.includes('404')) : []),
  ]
  return onward.every(line => {
    const target = targetOf(line)
    const next = pathOfTarget(target ?? '')
    return target === null || next === path || staysInNginx(http, server, next, hops + 1)
  })
}
