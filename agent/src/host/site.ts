/**
 * Adds and removes the include line in a file of the operator. Texts have one character for each byte of the file, and
 * removing the line gives exactly the text from before.
 */

import type { Location } from '../nginx/config/location.ts'
import { parseServer, type Server } from '../nginx/config/server.ts'
import { expandName } from '../nginx/config/server-name.ts'
import { type Directive, lineOf, named, parseDirectives } from '../nginx/config/syntax.ts'
import { SNIPPETS } from '../platform/settings/installation-paths.ts'

const SERVER_SNIPPET = `${SNIPPETS}/server.conf`
const LINE = `include ${SERVER_SNIPPET}; # raft-nginx`
/** For a server whose first line goes on after the brace. */
const WITHIN_LINE = ` ${LINE}, with this line break`
const ADDED = new RegExp(`(?:${WITHIN_LINE}|^[ \\t]*${LINE})[ \\t]*\\r?\\n`, 'gm')

/**
 * Inserts the line at the start of a `server` block.
 * @param wanted `name`, `name:port` or `:port`; needed if several servers do more than redirect
 * @throws Error unless exactly one server fits
 */
export function withInclude(text: string, wanted?: string): string {
  const top = parseDirectives(text)
  const inHttp = named(top, 'http').flatMap(http => http.block ?? [])
  const servers = named([...top, ...inHttp], 'server')
    .filter(server => server.block !== null)
    .map(parseServer)
  if (servers.length === 0) throw new Error('it has no server block')
  const matching = servers.filter(server => wanted === undefined || matches(server, wanted))
  const serving = matching.filter(server => !onlyRedirects(server))
  const fitting =
    serving.length > 0 || wanted === undefined ? serving : matching.filter(reachesLocations)
  if (matching.filter(reachesLocations).some(includesGateway)) return text
  const [server] = fitting
  if (server !== undefined && fitting.length === 1) return insertAt(text, server.end)
  const list = servers.map(each => `\n  line ${lineOf(text, each)}: ${describe(each)}`).join('')
  const count = fitting.length === 0 ? 'none' : 'more than one'
  const which = wanted === undefined ? '' : ` matches "${wanted}" and`
  throw new Error(
    `${count} of its server blocks${which} can serve the store. Choose one with --server-name NAME, NAME:PORT or :PORT${list}`,
  )
}

/** Removes the lines that `withInclude` has added, but not those that the operator has written. */
export function withoutInclude(text: string): string {
  return text.replace(ADDED, '')
}

function insertAt(text: string, offset: number): string {
  const lineEnd = text.includes('\r\n') ? '\r\n' : '\n'
  const [rest] = /^[ \t\r]*(?:#[^\n]*)?\n/.exec(text.slice(offset)) ?? ['']
  const at = offset + rest.length
  return `${text.slice(0, at)}${rest === '' ? WITHIN_LINE : `    ${LINE}`}${lineEnd}${text.slice(at)}`
}

function includesGateway({ block }: Directive): boolean {
  return named(block, 'include').some(({ args }) => args[0]?.endsWith(SERVER_SNIPPET))
}

function matches(server: Server, wanted: string): boolean {
  const [, name = '', port] = /^(.*?)(?::(\d+))?$/s.exec(wanted.toLowerCase()) ?? []
  const names = server.names.flatMap(({ text }) => [text.toLowerCase(), ...expandName(text)])
  return (
    (name === '' || names.includes(name)) && (port === undefined || server.ports.includes(port))
  )
}

/** nginx runs a server's own `return` and `rewrite` before it looks for a location. */
function reachesLocations({ block }: Directive): boolean {
  return !block?.some(directive => directive.name === 'return' || redirectsAll(directive))
}

/** Also a server whose only other locations are for ACME challenges. */
function onlyRedirects(server: Server): boolean {
  const locations = server.locations.filter(({ pattern }) => !pattern.includes('well-known'))
  const redirects = ({ type, pattern, block }: Location) =>
    type === 'prefix' && pattern === '/' && block?.some(redirectsAll)
  return !reachesLocations(server) || (locations.length > 0 && locations.every(redirects))
}

function redirectsAll({ name, args: [first = '', target = '', flag = ''] }: Directive): boolean {
  if (name === 'return') return /^(?:30\d$|https?:|\$scheme)/.test(first)
  const isRedirect = /^(?:https?:|\$scheme)/.test(target) || /^(?:permanent|redirect)$/.test(flag)
  return name === 'rewrite' && isRedirect && /^\^?\/?(?:\(?\/?\.\*\)?\$?)?$/.test(first)
}

function describe(server: Server): string {
  const names = server.names.map(({ text }) => text).join(' ') || '""'
  const listens = new Set(server.listens.map(({ args }) => args[0]))
  const remark = onlyRedirects(server) ? ' (only redirects or refuses)' : ''
  return `server_name ${names}, listen ${[...listens].join(' ')}${remark}`
}
